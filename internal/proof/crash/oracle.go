package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/storetest"
)

// oracle computes what a store must hold at each cursor, from the revision and the random seed. It is safe for concurrent use.
type oracle struct {
	script storetest.Script
	// narrow leaves out the values of several disk blocks.
	narrow bool

	mu   sync.Mutex
	kept map[uint64]*storetest.Model // the folds at some revisions, never changed
}

func newOracle(seed uint64, bulk bool) *oracle {
	return &oracle{script: storetest.Script{Seed: seed, Bulk: bulk}, kept: map[uint64]*storetest.Model{0: storetest.NewModel()}}
}

// batch returns the batch that leads to revision n. Every fifth has a value of several disk blocks, so that a power cut can tear it.
func (t *oracle) batch(n uint64) (*store.Batch, kv.Cursor) {
	b, c := t.script.Batch(n)
	if n%5 == 0 && !t.narrow {
		var seed [32]byte
		seed[0], seed[1], seed[2] = byte(n), byte(n>>8), byte(t.script.Seed)
		value := make([]byte, 3<<10+n%7*1900)
		_, _ = rand.NewChaCha8(seed).Read(value) // never fails
		b.Updates = append(b.Updates, kv.Update{Key: fmt.Sprintf("wide.%d", n%3), Value: value, Version: kv.Revision(n), Op: kv.OpPut})
	}
	return b, c
}

// The folds up to revision keptAll are kept, and of those after it each keptEvery-th.
const (
	keptAll   = 128
	keptEvery = 64
)

// at returns the read-only fold of all batches up to the cursor, or an error if no batch leads to it.
func (t *oracle) at(c kv.Cursor) (*storetest.Model, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := c.Revision()
	if n > 1<<20 {
		return nil, &rowError{fmt.Sprintf("cursor %v is past all batches", c)}
	}
	from := n
	for t.kept[from] == nil {
		from--
	}
	m := t.kept[from]
	if from < n {
		m = m.Clone()
	}
	for i := from + 1; i <= n; i++ {
		m.Apply(t.batch(i))
		if i <= keptAll || i%keptEvery == 0 {
			t.kept[i] = m.Clone()
		}
	}
	if m.Cursor != c {
		return nil, &rowError{fmt.Sprintf("cursor %v is of no batch; the batch of its revision has %v", c, m.Cursor)}
	}
	return m, nil
}

// rowError is a store that shows what it does not hold, as against one that says that it can't be read.
type rowError struct{ text string }

func (e *rowError) Error() string { return e.text }

// scan is like check, but uses a single full iteration.
func (t *oracle) scan(s store.Store) error {
	return t.moment(s, func(at kv.Cursor) error {
		if c := s.Cursor(); at != c {
			return &rowError{fmt.Sprintf("a snapshot is at cursor %v, the store at %v", at, c)}
		}
		return nil
	})
}

// moment checks one snapshot of the store at its own cursor, of which is said more by its caller.
func (t *oracle) moment(s store.Store, cursor func(kv.Cursor) error) (err error) {
	snap, err := s.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	if err := cursor(snap.Cursor()); err != nil {
		return err
	}
	m, err := t.at(snap.Cursor())
	if err != nil {
		return err
	}
	it, err := snap.Iter(store.IterOptions{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	rows := 0
	for it.Next() {
		if bytes.Equal(it.Key(), store.CursorKey()) {
			continue
		}
		v, err := it.Value()
		if err != nil {
			return err
		}
		if want, ok := m.Keys[string(it.Key())]; !ok || want != string(v) {
			return &rowError{fmt.Sprintf("at cursor %v: key %q with %d bytes; it belongs there: %t, with %d bytes", snap.Cursor(), it.Key(), len(v), ok, len(want))}
		}
		rows++
	}
	if err := it.Err(); err != nil {
		return err
	}
	if rows != len(m.Keys) {
		return &rowError{fmt.Sprintf("at cursor %v: %d keys, want %d", snap.Cursor(), rows, len(m.Keys))}
	}
	return nil
}

// check verifies, through every read method, that the store holds exactly the fold at its cursor.
func (t *oracle) check(s store.Store) error {
	m, err := t.at(s.Cursor())
	if err != nil {
		return err
	}
	if err := m.Check(s); err != nil {
		return fmt.Errorf("at cursor %v: %w", s.Cursor(), err)
	}
	return t.gets(s)
}

// gets checks what Get returns for each row that a batch can write, whether it exists or not.
func (t *oracle) gets(s store.Store) error {
	m, err := t.at(s.Cursor())
	if err != nil {
		return err
	}
	for _, key := range rowKeys() {
		var v store.Value
		found, err := s.Get([]byte(key), &v)
		got := string(v.Bytes)
		v.Release()
		if err != nil {
			return err
		}
		if want, ok := m.Keys[key]; found != ok || got != want {
			return &rowError{fmt.Sprintf("at cursor %v: Get of %q returns %.20q, %t; want %.20q, %t", s.Cursor(), key, got, found, want, ok)}
		}
	}
	return nil
}

// rowKeys returns the store keys of the rows that the batches write.
var rowKeys = sync.OnceValue(func() []string {
	t, keys := newOracle(0, false), map[string]bool{}
	for n := range uint64(300) {
		b, _ := t.batch(n + 1)
		for i := range b.Updates {
			keys[string(store.AppendKey(nil, store.SpaceData, b.Updates[i].Key))] = true
		}
	}
	return slices.Sorted(maps.Keys(keys))
})

// checkAt is like check for a newly opened store, whose revision must be between low and high.
func (t *oracle) checkAt(s store.Store, low, high uint64) error {
	var err error
	if n := s.Cursor().Revision(); n < low || n > high {
		err = fmt.Errorf("cursor %d; %d was durable and %d begun", n, low, high)
	}
	if s.Durable() != s.Cursor() {
		err = errors.Join(err, fmt.Errorf("durable %v at cursor %v", s.Durable(), s.Cursor()))
	}
	return errors.Join(err, t.check(s))
}
