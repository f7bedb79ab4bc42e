package fold

import (
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// changeSet works out one RowChange per key of a table and a commit. The row count, the indexes, the watchers' old values
// and the last accepted records all derive from it, so a row is looked up at most once. Its memory is reused.
type changeSet struct {
	byKey  map[string]int // positions in keys
	keys   []keyEvents    // in order of first appearance
	links  []eventLink
	loader rowcodec.Loader
}

// keyEvents is the list of one key's events.
type keyEvents struct {
	key         string
	first, last int  // positions in links, or -1
	rejected    bool // the commit leaves its newest value rejected
}

type eventLink struct {
	update *kv.Update
	event  *rowEvent
	next   int
	// batch is the position of the update's batch in the commit.
	batch             int
	injected, retried bool
}

// appendOps appends the ops that follow from the table's row changes. rejected are the keys whose newest value the commit
// rejects. The result depends only on the store and the batches, so a failed commit can be repeated.
func (s *changeSet) appendOps(ops []store.Op, t *table, batches []*follower.Batch, rejected []string, hydrated bool) ([]store.Op, error) {
	keepOld := t.feed.wantsOld()
	counting := t.count.Begin()
	all := keepOld || counting || t.entries != nil || t.records()
	if !all && len(rejected) == 0 {
		return ops, nil
	}
	defer s.reset()
	if all {
		s.reserve(t.countEvents(batches))
	}
	for _, key := range rejected {
		s.eventsOf(key, true).rejected = true
	}
	for i, b := range batches {
		for u, e := range t.updates(b) {
			if k := s.eventsOf(u.Key, keepOld || all && (u.Rejected || t.changesRow(e.op))); k != nil {
				s.link(k, eventLink{u, e, -1, i, b.Injected(), b.Retried()})
			}
		}
	}
	if t.entries != nil {
		t.entries.Begin(hydrated)
		if len(s.keys) > 0 {
			t.entries.Expect(batches[0].OpenedAt) // a bucket has no more keys than revisions
		}
	}
	var c rowcodec.RowChange
	for i := range s.keys {
		if err := s.resolve(&c, t, &s.keys[i], keepOld); err != nil {
			return ops, fmt.Errorf("table %s: %w", t.Name, err)
		}
		t.count.Add(&c)
		if t.entries != nil {
			ops = t.entries.AppendOps(ops, &c)
		}
		if s.keys[i].rejected {
			ops = append(ops, acceptedOp(&c))
		}
	}
	return t.count.AppendOp(ops), nil
}

// resolve sets c to the change that a key's events make. It is valid until the next call.
func (s *changeSet) resolve(c *rowcodec.RowChange, t *table, k *keyEvents, keepOld bool) (err error) {
	c.Key, c.Before = k.key, rowcodec.Row{}
	if t.entries == nil || !t.entries.FirstUse(k.key) {
		if c.Before, err = s.loader.Load(t.store, k.key); err != nil {
			return err
		}
	}
	c.After = c.Before
	var newest replaced
	lastGood := c.Before // unlike c.After, it may be withheld from reads
	if t.records() {
		if newest, err = t.journal.stored(t, k.key, &lastGood); err != nil {
			return err
		}
	}
	for i := k.first; i >= 0; i = s.links[i].next {
		e := s.links[i].event
		if keepOld {
			e.old = newOldRow(t, k.key, c.After)
		}
		if t.records() && !s.links[i].retried { // the journal has that write already
			t.journal.add(t, &s.links[i], &lastGood, &newest)
		}
		if e.op == OpPut {
			c.After = rowcodec.RowOf(s.links[i].update, e.value)
			lastGood = c.After
		} else if t.changesRow(e.op) {
			c.After, lastGood = rowcodec.Row{}, rowcodec.Row{}
		}
	}
	return nil
}

// eventsOf returns the list of a key. If there is none, it adds one or returns nil.
func (s *changeSet) eventsOf(key string, add bool) *keyEvents {
	i, ok := s.byKey[key]
	if !ok {
		if !add {
			return nil
		}
		i = len(s.keys)
		s.byKey[key], s.keys = i, append(s.keys, keyEvents{key: key, first: -1, last: -1})
	}
	return &s.keys[i]
}

func (s *changeSet) link(k *keyEvents, l eventLink) {
	if k.last < 0 {
		k.first = len(s.links)
	} else {
		s.links[k.last].next = len(s.links)
	}
	k.last = len(s.links)
	s.links = append(s.links, l)
}

// maxIdleEvents is how many events a changeSet keeps room for while the fold is idle.
const maxIdleEvents = 256

// shrink frees what a large commit has left.
func (s *changeSet) shrink() {
	if max(cap(s.keys), cap(s.links)) > maxIdleEvents {
		s.byKey, s.keys, s.links = map[string]int{}, nil, nil
	}
}

// reserve makes room for n events in an empty set. Growing step by step would allocate five times as much.
func (s *changeSet) reserve(n int) {
	if n > 2*cap(s.keys) {
		s.byKey = make(map[string]int, n)
	}
	s.keys, s.links = slices.Grow(s.keys, n), slices.Grow(s.links, n)
}

func (s *changeSet) reset() {
	s.loader.Release()
	if len(s.keys) > cap(s.keys)/16 {
		clear(s.byKey)
	} else { // clear would take as long as for the largest commit so far
		for i := range s.keys {
			delete(s.byKey, s.keys[i].key)
		}
	}
	clear(s.keys)
	clear(s.links)
	s.keys, s.links = s.keys[:0], s.links[:0]
}
