package fold

import (
	"slices"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// describeTrimmed prepares the follower and the cleaner for the removal of delete markers, if a table has an owner.
func (f *Fold) describeTrimmed(cfg *follower.Config) {
	tables, rows := f.ownedTables(), cfg.Store
	if len(tables) == 0 {
		return
	}
	cfg.Tables.OfSession = func(key string) bool { return owners.IsSession(storedOwner(tables, rows, key)) }
	if f.owned == nil {
		return
	}
	f.owned.TrimMarkers(func(key string) bool {
		return slices.ContainsFunc(tables, func(c *codec) bool { return c.Schema.Matches(key) })
	})
}

// storedOwner returns the owner field of the stored row at key, or "" if it has none or can't be read.
func storedOwner(tables []*codec, rows store.Getter, key string) string {
	var v store.Value
	if ok, err := rows.Get(store.AppendKey(nil, store.SpaceData, key), &v); err != nil || !ok {
		return ""
	}
	defer v.Release()
	r, err := store.ParseRecord(v.Bytes)
	if err != nil {
		return ""
	}
	return ownerOf(tables, &kv.Update{Key: key, Op: kv.OpPut, Value: slices.Clone(r.Value), ContentType: r.ContentType})
}
