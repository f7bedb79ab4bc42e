package permit

import (
	"cmp"
	"context"
	"slices"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/safety"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// expectPermit tells the keeper of f's safety copy how far the operator's stores were, so that it can warn if f loses a
// later change.
func expectPermit(ctx context.Context, f *runtime.Fold, p Permit) {
	node := core.Follower(f)
	k := node.Safety()
	if k == nil {
		return
	}
	facts, err := layout.FactsOf(node.Store())
	if err != nil { // the keeper reports that
		return
	}

	expected := p.seenFrom(node.Scope(), facts)
	if isFurther := expected.Written != 0 && expected.Written < facts.LastMessage().UnixNano; isFurther {
		expected.Past = readPast(ctx, node.Store(), &expected)
	}
	k.ExpectPermit(expected)
}

// seenFrom returns what p says about the stores that were written back in a node's scope. Stores that lack a part of
// that scope say nothing.
func (p Permit) seenFrom(scope kv.Scope, own layout.Facts) safety.Permit {
	stores := p.storesOf(own.Log.CreatedUnixNano)
	lastWritten := own.LastMessage().UnixNano
	checked, err := kv.ParseScope(cmp.Or(p.Checked, kv.AllKeys().String()))

	// The cursor of a node with a scope also passes the writes of other scopes.
	lastChange := cmp.Or(own.LastMessage().Revision, own.Cursor.Revision())

	switch {
	case stores.cover(scope, lastChange):
		return safety.Permit{Written: max(p.StoreWritten, lastWritten+1)}
	case stores.cover(scope, 0):
		isAsFarInPart := func(s scopedCursor) bool { return scope.Covers(s.scope) && s.revision >= lastChange }
		return safety.Permit{
			Written:     min(cmp.Or(p.StoreWritten, lastWritten), lastWritten-1),
			Lacked:      stores.lack,
			AsFarInPart: slices.ContainsFunc(stores, isAsFarInPart),
		}
	case err == nil && checked.Covers(scope):
		return safety.Permit{Written: p.StoreWritten, HasSameScope: scope.Covers(checked)}
	}
	return safety.Permit{}
}

// writtenStores are stores of one log.
type writtenStores []scopedCursor

type scopedCursor struct {
	scope    kv.Scope
	revision uint64
}

// storesOf returns those of p.WrittenBack that have followed a log.
func (p Permit) storesOf(log int64) (stores writtenStores) {
	for _, s := range p.WrittenBack {
		if scope, err := kv.ParseScope(s.Scope); err == nil && s.Log == log {
			stores = append(stores, scopedCursor{scope, s.Revision})
		}
	}
	return stores
}

// cover reports whether each key of a scope is in a store that has reached a revision.
func (stores writtenStores) cover(scope kv.Scope, revision uint64) bool {
	if scope.IsAll() {
		hasAll := func(s scopedCursor) bool { return s.scope.IsAll() && s.revision >= revision }
		return slices.ContainsFunc(stores, hasAll)
	}

	isLacked := func(prefix string) bool { return stores.lack(prefix, protocol.Moment{Revision: revision}) }
	return !slices.ContainsFunc(scope.List(), isLacked)
}

// lack reports whether none of the stores that follow a key has reached a message.
func (stores writtenStores) lack(key string, at protocol.Moment) bool {
	hasIt := func(s scopedCursor) bool { return s.scope.Contains(key) && s.revision >= at.Revision }
	return !slices.ContainsFunc(stores, hasIt)
}

// readPast returns the values that a store has replaced or deleted, and that the permit's stores had not. It must be
// called before the adoption, which empties the journal. A journal that can't be read counts as none.
func readPast(ctx context.Context, s store.Store, p *safety.Permit) (past safety.Past) {
	snap, err := s.Snapshot()
	if err != nil {
		return past
	}
	defer func() { _ = snap.Close() }() // it was only read

	var q journal.Query
	if p.Lacked == nil {
		q.Since.UnixNano = p.Written
	}
	history, err := journal.Read(ctx, journal.Beside(s.Info().Path), snap, snap.Cursor(), q)
	if err != nil {
		return past
	}

	for _, change := range history.Changes {
		if change.Old.Exists && p.Lacks(change.Key, change.At) {
			past.Add(change.Key, change.Old.Bytes)
		}
	}

	tables, from := history.Tables, history.From
	past.Records = func(key string) bool {
		hasTable := slices.ContainsFunc(tables, func(t journal.Table) bool { return t.Matches(key) })
		return hasTable && !p.Lacks(key, from)
	}
	return past
}
