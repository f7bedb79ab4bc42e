package projection

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// The spaces that only the store of a projection has.
const (
	// SpaceSetAside holds the rejection of each record that was set aside, under its revision in 8 big-endian bytes.
	SpaceSetAside store.Space = 'x'
	// spaceRebuild and spaceReplay each hold an area.
	spaceRebuild store.Space = 'n'
	spaceReplay  store.Space = 'v'
)

// area is a store inside one space of another, with its own rows, indexes, meta records and cursor.
type area struct {
	store.Store
	inner   inSpace
	commits sync.Locker // of the outer store
	cursor  atomic.Pointer[kv.Cursor]
}

func openArea(s store.Store, commits sync.Locker, space store.Space) (*area, error) {
	a := &area{Store: s, inner: inSpace{s, space}, commits: commits}
	c, err := a.inner.cursor()
	a.cursor.Store(&c)
	return a, err
}

func (a *area) Get(key []byte, v *store.Value) (bool, error)     { return a.inner.Get(key, v) }
func (a *area) Iter(o store.IterOptions) (store.Iterator, error) { return a.inner.Iter(o) }
func (a *area) Cursor() kv.Cursor                                { return *a.cursor.Load() }
func (a *area) Settle(context.Context) error                     { return nil }
func (a *area) Close() error                                     { return nil }

func (a *area) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	ops := make([]store.Op, 0, len(b.Updates)+len(b.Ops)+1)
	for i := range b.Updates {
		u := &b.Updates[i]
		key := append(make([]byte, 0, 2+len(u.Key)+store.RecordSize(u)), byte(a.inner.space))
		key = store.AppendKey(key, store.SpaceData, u.Key)
		ops = append(ops, store.Op{Key: key, Value: store.AppendRecord(key[len(key):], u), Delete: u.Op.Removes()})
	}
	for _, op := range b.Ops {
		op.Key = a.inner.key(op.Key)
		ops = append(ops, op)
	}
	ops = append(ops, store.Op{Key: a.inner.key(store.CursorKey()), Value: c.AppendBytes(nil), Delete: c.IsNone()})
	err := a.commitOuter(ctx, ops)
	if err == nil {
		a.cursor.Store(&c)
	}
	return err
}

// commitOuter commits ops to the outer store, and leaves its cursor.
func (a *area) commitOuter(ctx context.Context, ops []store.Op) error {
	a.commits.Lock()
	defer a.commits.Unlock()
	return a.Store.Apply(ctx, &store.Batch{Ops: ops}, a.Store.Cursor())
}

// clear empties the area. The version record goes first, so that the rest is never taken for whole.
func (a *area) clear(ctx context.Context) error {
	w := opWriter{commit: a.commitOuter}
	first := true
	err := store.Each(ctx, a.Store, store.WithPrefix(a.inner.key(nil)), func(it store.Iterator) (bool, error) {
		if first {
			first, w.ops = false, []store.Op{{Key: a.inner.key(store.MetaKey(metaVersion)), Delete: true}}
		}
		return true, w.add(ctx, it.Key(), nil, false)
	})
	if err == nil {
		err = w.flush(ctx)
	}
	if err == nil {
		a.cursor.Store(new(kv.Cursor))
	}
	return err
}

func (a *area) Snapshot() (store.Snapshot, error) {
	outer, err := a.Store.Snapshot()
	if err != nil {
		return nil, err
	}
	s := &areaSnapshot{inSpace: inSpace{outer, a.inner.space}, outer: outer}
	if s.at, err = s.cursor(); err != nil {
		return nil, errors.Join(err, outer.Close())
	}
	return s, nil
}

type areaSnapshot struct {
	inSpace
	outer store.Snapshot
	at    kv.Cursor
}

func (s *areaSnapshot) Cursor() kv.Cursor { return s.at }
func (s *areaSnapshot) Close() error      { return s.outer.Close() }

// inSpace reads the keys of one space without their first byte.
type inSpace struct {
	g     store.Getter
	space store.Space
}

func (s inSpace) key(k []byte) []byte {
	return append(append(make([]byte, 0, 1+len(k)), byte(s.space)), k...)
}

func (s inSpace) Get(key []byte, v *store.Value) (bool, error) { return s.g.Get(s.key(key), v) }

func (s inSpace) Iter(o store.IterOptions) (store.Iterator, error) {
	upper := s.key(o.Upper)
	if o.Upper == nil {
		upper = store.PrefixEnd(upper)
	}
	it, err := s.g.Iter(store.IterOptions{Lower: s.key(o.Lower), Upper: upper, Reverse: o.Reverse})
	if err != nil {
		return nil, err
	}
	return spaceIterator{it, s}, nil
}

func (s inSpace) cursor() (c kv.Cursor, err error) {
	var v store.Value
	if ok, err := s.Get(store.CursorKey(), &v); err != nil || !ok {
		return c, err
	}
	defer v.Release()
	if c, err = kv.ParseCursor(v.Bytes); err != nil {
		err = fmt.Errorf("%w: %w", store.ErrCorrupt, err)
	}
	return c, err
}

type spaceIterator struct {
	store.Iterator
	s inSpace
}

func (i spaceIterator) Key() []byte          { return i.Iterator.Key()[1:] }
func (i spaceIterator) SeekTo(k []byte) bool { return i.Iterator.SeekTo(i.s.key(k)) }

// Copies and deletes are committed when they reach either limit.
const (
	chunkOps   = 16_384
	chunkBytes = 4 << 20
)

// opWriter commits any number of ops in bounded batches.
type opWriter struct {
	commit func(context.Context, []store.Op) error
	ops    []store.Op
	size   int
}

func (w *opWriter) add(ctx context.Context, key, value []byte, exists bool) error {
	w.ops = append(w.ops, store.Op{Key: bytes.Clone(key), Value: bytes.Clone(value), Delete: !exists})
	if w.size += len(key) + len(value); len(w.ops) < chunkOps && w.size < chunkBytes {
		return nil
	}
	return w.flush(ctx)
}

func (w *opWriter) flush(ctx context.Context) error {
	ops := w.ops
	w.ops, w.size = nil, 0
	if len(ops) == 0 {
		return nil
	}
	return w.commit(ctx, ops)
}

// diff calls f with each change that would make a space of have equal to that of want. The bytes are valid during the call.
func diff(ctx context.Context, have, want store.Getter, space store.Space, f func(ctx context.Context, key, value []byte, exists bool) error) (err error) {
	prefix := []byte{byte(space)}
	old, err := have.Iter(store.WithPrefix(prefix))
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, old.Close()) }()
	more := old.Next()
	removeBefore := func(key []byte) error {
		for ; more && bytes.Compare(old.Key(), key) < 0; more = old.Next() {
			if err := f(ctx, old.Key(), nil, false); err != nil {
				return err
			}
		}
		return old.Err()
	}
	err = store.EachValue(ctx, want, prefix, func(key, value []byte) error {
		if err := removeBefore(key); err != nil {
			return err
		}
		if more && bytes.Equal(old.Key(), key) {
			was, err := old.Value()
			same := bytes.Equal(was, value)
			more = old.Next()
			if err != nil || same {
				return err
			}
		}
		return f(ctx, key, value, true)
	})
	if err != nil {
		return err
	}
	return removeBefore(store.PrefixEnd(prefix))
}
