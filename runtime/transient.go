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
	owned := f.ownedTables()
	cfg.Tables.NamesSession = func(u *kv.Update) bool { return owners.IsSession(ownerOf(owned, u)) }
	if len(f.sink.tables) == 0 || slices.ContainsFunc(f.sink.tables, (*table).lasting) {
		return
	}
	cfg.Owned = cfg.Tables.NamesSession
	cfg.CreateBucket = createBucket
}

// lasting reports whether the table's rows stay although nobody writes them again.
func (t *table) lasting() bool { return t.Schema.Owner == nil && !t.drops() }
