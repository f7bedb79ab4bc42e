package heal

import (
	"cmp"

	"github.com/typedfold/fold/internal/fold/follower"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// expectPermit tells the keeper of f's safety copy how far the operator's store was, so that it can warn if f was
// further. A store that lacks a part of f's scope says nothing about that.
func expectPermit(f *runtime.Fold, p Permit) {
	all := kv.AllKeys().String()
	checked, checkedErr := kv.ParseScope(cmp.Or(p.Checked, all))
	own, ownErr := kv.ParseScope(cmp.Or(f.Status().Scope, all))

	var written int64
	if checkedErr == nil && ownErr == nil && checked.Covers(own) {
		written = p.StoreWritten
	}
	if k := follower.Of(f).Safety(); k != nil {
		k.ExpectPermit(written)
	}
}
