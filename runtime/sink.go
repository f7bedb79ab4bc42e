package fold

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/resident"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// tableSink is the follower.Handler that passes updates to a fold's tables.
type tableSink struct {
	tables   []*table
	byToken  map[string][]*table // by the first token of their keys; "" if that is a variable
	only     *table              // when there is one table
	store    store.Store
	events   Events
	log      *slog.Logger
	timers   *follower.Watchdog
	hydrated atomic.Bool
	attempt  hookAttempt
	forHooks []string // during the start: the rejected keys whose values the Apply hooks get again

	commits  sync.Mutex // held from BeginCommit to EndCommit
	rejected rejectedKeys
	changes  changeSet
	journal  *recorder // nil without a journal
	stats    sinkStats
}

func newTableSink(tables []*table, s store.Store, ev Events) *tableSink {
	k := &tableSink{tables: tables, store: s, events: ev, byToken: map[string][]*table{}}
	k.stats.unmatched, k.changes.byKey = map[string]uint64{}, map[string]int{}
	k.stats.tables = make([]tableStats, len(tables))
	for _, t := range tables {
		first := t.Schema.Pattern[0].Literal
		k.byToken[first] = append(k.byToken[first], t)
		t.owns = func(key string) bool { return k.table(key) == t }
		t.gate = new(resident.Gate)
	}
	if len(tables) == 1 {
		k.only = tables[0]
	}
	return k
}

// table returns the table whose pattern matches key, or nil. If several match, as a.{id} and a.meta can, the key is valid in
// at most one. It belongs to that table, or else to the first, which rejects it.
func (k *tableSink) table(key string) (found *table) {
	if k.only != nil {
		if k.only.Schema.Matches(key) {
			return k.only
		}
		return nil
	}
	for _, first := range [...]string{firstToken(key), ""} {
		for _, t := range k.byToken[first] {
			if t.Schema.Matches(key) && (found == nil || t.ValidKey(key)) {
				found = t
			}
		}
	}
	return found
}

func firstToken(key string) string {
	if dot := strings.IndexByte(key, '.'); dot >= 0 {
		return key[:dot]
	}
	return key
}

// parsedBatch holds the results of Parse for one batch.
type parsedBatch struct {
	tables    []tableBatch
	rejected  []rejectedUpdate // in batch order
	unmatched []int32          // positions of keys that match no table
}

func parsedOf(b *follower.Batch) *parsedBatch { return b.Parsed.(*parsedBatch) }

func (p *parsedBatch) Reset() {
	clear(p.rejected)
	p.rejected, p.unmatched = p.rejected[:0], p.unmatched[:0]
	for i := range p.tables {
		p.tables[i].reset()
	}
}

// Parse checks the updates of b from a position on, each with its table.
func (k *tableSink) Parse(b *follower.Batch, from int) {
	if b.Parsed == nil {
		b.Parsed = &parsedBatch{tables: make([]tableBatch, len(k.tables))}
	}
	p := parsedOf(b)
	for i := from; i < len(b.Updates); i++ {
		if t := k.table(b.Updates[i].Key); t != nil {
			t.receive(b, i)
		} else {
			p.unmatched = append(p.unmatched, int32(i))
		}
	}
}

// RunHooks computes the derived values, and then calls the Apply hooks unless a rejection halts the fold.
func (k *tableSink) RunHooks(ctx context.Context, batches []*follower.Batch) error {
	for _, t := range k.tables {
		if err := k.deriveEvents(ctx, t, batches); err != nil {
			return err
		}
	}
	for _, b := range batches {
		for _, r := range parsedOf(b).rejected {
			if r.halts() {
				return &HaltError{Rejection: r.rej}
			}
		}
	}
	ctx, returned := withHookCall(ctx, k)
	defer returned()
	for _, t := range k.tables {
		if t.hooks.apply == nil {
			continue
		}
		k.timers.Worker.SetTable(t.Name)
		if err := k.runHook(ctx, t, batches); err != nil {
			return err
		}
	}
	return nil
}

// BeginCommit appends the ops that are committed with the updates. It locks commits until EndCommit.
func (k *tableSink) BeginCommit(batches []*follower.Batch, ops []store.Op) (_ []store.Op, err error) {
	k.commits.Lock()
	k.journal.begin(batches)
	ops, rejected, err := k.rejected.appendOps(ops, k.store, batches)
	if err != nil {
		return ops, err
	}
	for _, t := range k.tables {
		if ops, err = t.appendWithheldOps(ops, batches, rejected[t]); err != nil {
			return ops, err
		}
		if ops, err = k.changes.appendOps(ops, t, batches, rejected[t], k.hydrated.Load()); err != nil {
			return ops, err
		}
	}
	return k.journal.write(ops), nil
}

func (k *tableSink) EndCommit(err error) {
	k.journal.end(err)
	if err == nil {
		for _, t := range k.tables {
			t.count.Applied()
		}
		k.rejected.applied()
	}
	k.commits.Unlock()
}

func (k *tableSink) Publish(batches []*follower.Batch) {
	hydrating := !k.hydrated.Load()
	k.publishResidents(batches)
	for _, t := range k.tables {
		k.publishValueless(t, batches)
		t.publishEvents(batches, hydrating)
	}
	if f := k.events.Rejected; f != nil {
		for _, b := range batches {
			for _, r := range parsedOf(b).rejected {
				f(r.rej)
			}
		}
	}
	for _, b := range batches {
		k.stats.count(b, k.tables)
		k.warn(b)
	}
}

// Shrink implements follower.Shrinker.
func (k *tableSink) Shrink() {
	k.changes.shrink()
	for _, t := range k.tables {
		if t.entries != nil {
			t.entries.Shrink()
		}
	}
}

// publishResidents updates the resident tables, all at once if the updates include an atomic batch.
func (k *tableSink) publishResidents(batches []*follower.Batch) {
	whole := slices.ContainsFunc(batches, func(b *follower.Batch) bool {
		return slices.ContainsFunc(b.Updates, func(u kv.Update) bool { return u.BatchSeq != 0 })
	})
	var parts []resident.Part
	for _, t := range k.tables {
		hasEvents := func(b *follower.Batch) bool { return len(t.partOf(b).events) > 0 }
		if whole && t.residents != nil && slices.ContainsFunc(batches, hasEvents) {
			parts = append(parts, resident.Part{Gate: t.gate, Change: func() { t.publishResidents(batches, true) }})
		} else {
			t.publishResidents(batches, false)
		}
	}
	if len(parts) > 0 {
		resident.ChangeAll(parts)
	}
}

// stop ends every Watch with err.
func (k *tableSink) stop(err error) {
	for _, t := range k.tables {
		t.feed.stop(err)
	}
}

// shut makes new reads fail.
func (k *tableSink) shut() {
	for _, t := range k.tables {
		t.shut.Store(true)
	}
}
