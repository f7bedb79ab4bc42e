package fold

import (
	"context"
	"slices"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/runtime/kv"
)

// describeTransient lets the follower go on in a new log by itself, if every table has an owner or drops the rows that age out.
func (f *Fold) describeTransient(cfg *follower.Config, createBucket func(context.Context) error) {
	lasting := func(t *table) bool { return t.Schema.Owner == nil && !t.drops() }
	if len(f.sink.tables) == 0 || slices.ContainsFunc(f.sink.tables, lasting) {
		return
	}
	owned := f.ownedTables()
	cfg.Owned = func(u *kv.Update) bool { return owners.IsSession(ownerOf(owned, u)) }
	cfg.CreateBucket = createBucket
}

// creator is implemented by *natskv.Bucket.
type creator interface {
	Creator() func(context.Context) error
}
