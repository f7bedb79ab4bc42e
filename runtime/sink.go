package fold

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/follower"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// maxUnmatched is how many first tokens of keys of no table are told apart.
const maxUnmatched = 64

// tableSink feeds a fold's tables.
type tableSink struct {
	tables   []anyTable
	byToken  map[string][]anyTable // by the first token of their keys
	only     anyTable              // when there is one table
	store    store.Store
	events   Events
	log      *slog.Logger
	timers   *follower.Watchdog
	hydrated atomic.Bool

	commits  sync.Mutex // held from the ops of a batch until its outcome is known
	rejected rejectedKeys

	mu    sync.Mutex
	stats sinkStats
}

// sinkStats are what Status tells of updates.
type sinkStats struct {
	updates    uint64
	rejections uint64
	unmatched  map[string]uint64 // by first token; "" for those past the cap
}

func newTableSink(tables []anyTable, s store.Store, ev Events) *tableSink {
	k := &tableSink{tables: tables, store: s, events: ev, byToken: map[string][]anyTable{}}
	k.stats.unmatched = map[string]uint64{}
	for _, t := range tables {
		first := t.base().c.table.Pattern[0].Literal
		k.byToken[first] = append(k.byToken[first], t)
	}
	if len(tables) == 1 {
		k.only = tables[0]
	}
	return k
}

// table is the table that the key has the shape of, if there is one; patterns don't overlap, so there is at most one.
func (k *tableSink) table(key string) anyTable {
	if k.only != nil {
		if k.only.base().c.table.Matches(key) {
			return k.only
		}
		return nil
	}
	for _, t := range k.byToken[firstToken(key)] {
		if t.base().c.table.Matches(key) {
			return t
		}
	}
	return nil
}

func firstToken(key string) string {
	if dot := strings.IndexByte(key, '.'); dot >= 0 {
		return key[:dot]
	}
	return key
}

// parsedBatch is what the tables made of one batch.
type parsedBatch struct {
	parts     []part
	rejected  []rejectedUpdate // in batch order
	unmatched []int32          // positions of keys that match no table
}

func parsedOf(b *follower.Batch) *parsedBatch { return b.Parsed.(*parsedBatch) }

func (p *parsedBatch) Reset() {
	clear(p.rejected)
	p.rejected, p.unmatched = p.rejected[:0], p.unmatched[:0]
	for _, part := range p.parts {
		part.reset()
	}
}

func (k *tableSink) Parse(seg *follower.Batch, from int) {
	if seg.Parsed == nil {
		seg.Parsed = &parsedBatch{}
	}
	p := parsedOf(seg)
	for len(p.parts) < len(k.tables) {
		p.parts = append(p.parts, k.tables[len(p.parts)].newPart())
	}
	for i := from; i < len(seg.Updates); i++ {
		u := &seg.Updates[i]
		t := k.table(u.Key)
		if t == nil {
			p.unmatched = append(p.unmatched, int32(i))
			continue
		}
		b := t.base()
		rej := p.parts[b.index].take(i, u)
		switch {
		case rej != nil && u.Op == kv.OpPut:
			u.Rejected = true
			p.rejected = append(p.rejected, rejectedUpdate{at: int32(i), table: b, rej: rej})
		case u.Op == kv.OpAgedOut && b.dropsAgedOut():
			u.Op = kv.OpDelete // its reason still says what it was
		}
	}
}

func (k *tableSink) parts(segs []*follower.Batch, table int) []part {
	parts := make([]part, len(segs))
	for i, s := range segs {
		parts[i] = parsedOf(s).parts[table]
	}
	return parts
}

func (k *tableSink) RunHooks(ctx context.Context, segs []*follower.Batch) error {
	for _, s := range segs {
		for _, r := range parsedOf(s).rejected {
			if r.table.c.table.OnReject == foldv1.OnReject_ON_REJECT_HALT {
				return &HaltError{Rejection: r.rej}
			}
		}
	}
	for i, t := range k.tables {
		parts := k.parts(segs, i)
		b := t.batch(parts, !k.hydrated.Load())
		if b == nil {
			continue
		}
		k.timers.Worker.SetTable(t.base().c.name)
		err := b.apply(ctx)
		if rejected := rejectionsIn(err); rejected != nil {
			r := redelivery{table: t.base(), batch: b, log: k.log}
			err = r.run(ctx, segs, parts, rejected)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// BeginCommit locks commits until EndCommit.
func (k *tableSink) BeginCommit(segs []*follower.Batch, ops []store.Op) (_ []store.Op, err error) {
	k.commits.Lock()
	for i, t := range k.tables {
		parts := k.parts(segs, i)
		if err := t.capture(segs, parts); err != nil {
			return ops, err
		}
		b := t.base()
		places := func(n int) []int32 { return parts[n].places() }
		if ops, err = b.count.ops(k.store, segs, places, ops); err != nil {
			return ops, err
		}
		if b.entries == nil {
			continue
		}
		if k.hydrated.Load() {
			b.entries.fresh = nil // few keys are new from now on
		}
		if ops, err = b.entries.ops(k.store, segs, parts, ops); err != nil {
			return ops, fmt.Errorf("indexes of table %s: %w", b.c.name, err)
		}
	}
	return k.rejected.ops(k.store, segs, ops)
}

func (k *tableSink) EndCommit(err error) {
	if err == nil {
		for _, t := range k.tables {
			t.base().count.applied()
		}
		k.rejected.applied()
	}
	k.commits.Unlock()
}

func (k *tableSink) Publish(segs []*follower.Batch) {
	hydrating := !k.hydrated.Load()
	for i, t := range k.tables {
		t.publish(segs, k.parts(segs, i), hydrating)
	}
	if f := k.events.Rejected; f != nil {
		for _, s := range segs {
			for _, r := range parsedOf(s).rejected {
				f(r.rej)
			}
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range segs {
		k.stats.updates += uint64(len(s.Updates))
		k.stats.rejections += uint64(len(parsedOf(s).rejected))
		for _, i := range parsedOf(s).unmatched {
			k.stats.countUnmatched(firstToken(s.Updates[i].Key))
		}
	}
}

func (s *sinkStats) countUnmatched(token string) {
	if _, ok := s.unmatched[token]; !ok && len(s.unmatched) >= maxUnmatched {
		token = ""
	}
	s.unmatched[strings.Clone(token)]++
}

// addStats fills in the counters of a status.
func (k *tableSink) addStats(s *Status) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s.Updates, s.Rejections, s.RejectedKeys = k.stats.updates, k.stats.rejections, k.rejected.n.Load()
	if len(k.stats.unmatched) > 0 {
		s.Unmatched = maps.Clone(k.stats.unmatched)
	}
}

// stop ends every Watch with err.
func (k *tableSink) stop(err error) {
	for _, t := range k.tables {
		t.stop(err)
	}
}

// shut makes new reads fail.
func (k *tableSink) shut() {
	for _, t := range k.tables {
		t.base().shut.Store(true)
	}
}
