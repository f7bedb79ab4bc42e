package dst

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// faultStore is the store of one run. It injects the schedule's faults and checks each commit.
type faultStore struct {
	store.Store
	w       *world
	dead    bool
	failing bool // the last apply
}

var (
	errCrash = fmt.Errorf("the process is gone: %w", store.ErrClosed)
	errDisk  = errors.New("the disk is sulking")
)

func (s *faultStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	w := s.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.dead {
		return errCrash
	}
	if w.story.tables != 0 {
		w.breaks(w.checkStatus())
	}
	fault := w.due()
	s.failing = fault == transient || fault == stuck
	switch fault {
	case transient, stuck:
		return errDisk
	case crashBefore:
		s.dead = true
		return errCrash
	case crashTorn:
		s.dead = true
		if err := s.Store.Apply(ctx, torn(b), s.Store.Cursor()); err != nil {
			return err
		}
		return errCrash
	case crashAfter:
		s.dead = true
		if err := s.apply(ctx, b, c); err != nil {
			return err
		}
		return errCrash
	case shutdown:
		defer w.quit()
	}
	return s.apply(ctx, b, c)
}

// Export fails once the process has crashed.
func (s *faultStore) Export(ctx context.Context, dir string) error {
	s.w.mu.Lock()
	dead := s.dead
	s.w.mu.Unlock()
	if dead {
		return errCrash
	}
	return s.Store.Export(ctx, dir)
}

// due counts an apply, and returns the fault that hits it, or "".
func (w *world) due() string {
	if !w.measured {
		return ""
	}
	w.applies++
	for _, f := range w.faults {
		if at := w.applies - f.at; at == 0 || f.kind == stuck && at > 0 && at < stuckFor {
			w.tally.hit(f.kind)
			return f.kind
		}
	}
	return ""
}

func (s *faultStore) apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	var before map[string]row
	var err error
	if s.w.story.tables != 0 {
		before, err = rowsOf(s.Store)
		s.w.breaks(err)
	}
	if err = s.Store.Apply(ctx, b, c); err == nil && before != nil {
		s.w.breaks(s.w.checkCommit(s.Store, before))
	}
	if err == nil {
		s.w.breaks(s.w.commits(s.Store, c))
	}
	if s.w.backend == storePebble {
		s.w.breaks(cacheAgrees(s.Store, b))
	}
	return err
}

// cacheAgrees checks that Get returns what a scan does for the keys of a batch. That also caches them for the next one.
func cacheAgrees(s store.Store, b *store.Batch) error {
	rows, err := rowsOf(s)
	if err != nil {
		return err
	}
	for _, u := range b.Updates {
		var v store.Value
		if _, err := s.Get(store.AppendKey(nil, store.SpaceData, u.Key), &v); err != nil {
			return err
		}
		r, _ := store.ParseRecord(v.Bytes) // zero if there is no row
		got := rowOf(r.Version, r.Value)
		v.Release()
		if got != rows[u.Key] {
			return fmt.Errorf("Get of %s returns %v, a scan %v", u.Key, got, rows[u.Key])
		}
	}
	return nil
}

// torn returns b without its meta records.
func torn(b *store.Batch) *store.Batch {
	t := &store.Batch{Updates: b.Updates, Bulk: b.Bulk}
	for _, op := range b.Ops {
		if op.Key[0] != byte(store.SpaceMeta) {
			t.Ops = append(t.Ops, op)
		}
	}
	return t
}

// breaks notes an invariant that does not hold; the first one counts. The world is locked.
func (w *world) breaks(err error) {
	if err != nil && w.broken == nil {
		w.broken = err
	}
}

// commits checks every commit: the cursor does not go back, SeenEvicting is not lost, and the store is resumable.
func (w *world) commits(s store.Store, c kv.Cursor) error {
	was := w.committed
	w.committed = c
	switch {
	case was.SeenEvicting && !c.SeenEvicting:
		return fmt.Errorf("commit at %v after %v: the eviction flag is lost", c, was)
	case c.Revision() < was.Revision() && !(c.IsNone() && w.anyRevision()):
		return fmt.Errorf("the cursor went from %v back to %v", was, c)
	case s.Cursor() != c:
		return fmt.Errorf("the store is at %v after a commit at %v", s.Cursor(), c)
	}
	if c.IsNone() || w.anyRevision() || w.story.markersGo || w.bent {
		return nil
	}
	return w.resumable(s, c)
}

// resumable checks that a store or artifact at a cursor, plus the log after it, gives the expected rows. It checks nothing if the log
// has lost part of that, or an audit is pending.
func (w *world) resumable(g store.Getter, c kv.Cursor) error {
	pending, err := store.PendingAuditOf(g)
	if err != nil {
		return err
	}
	known, err := store.LogOf(g)
	if err != nil {
		return err
	}
	info := w.bounds()
	other := known.CreatedUnixNano != 0 && known.CreatedUnixNano != info.Created.UnixNano()
	held := w.log.Retained()
	// This does not call package protocol, so that a bug there can't excuse its own result.
	begins := c.Revision() == info.Last || len(held) > 0 && held[0].Version.Seq() <= c.Revision()+1
	if pending.Why != 0 || other || c.Revision() > info.Last || !begins {
		return nil
	}
	rows, err := rowsOf(g)
	if err != nil {
		return err
	}
	for _, u := range held {
		switch {
		case u.Version.Seq() <= c.Revision() || !w.scope.Contains(u.Key):
		case u.Op == kv.OpPut:
			rows[u.Key] = rowOf(u.Version, u.Value)
		case u.Op.Removes():
			delete(rows, u.Key)
		}
	}
	expected := w.expected()
	// A sweep or an audit removes what has left the bucket, and brings back an older value.
	swept := func(key string, _ row) bool { return isSession(key) && (expected[key] == row{} || w.story.history > 1) }
	maps.DeleteFunc(rows, swept)
	maps.DeleteFunc(expected, swept)
	diff := differ(rows, expected)
	if now := w.bounds(); now.First != info.First || now.Last != info.Last || now.Messages != info.Messages {
		return nil // the log has moved on while it was read
	}
	if diff != "" {
		return fmt.Errorf("at %v: the rows plus the rest of the log diverged: %s", c, diff)
	}
	return nil
}

// row is a row of the fold.
type row struct {
	rev   uint64
	value string
}

func (r row) String() string { return fmt.Sprintf("%d=%x", r.rev, r.value) }

func rowOf(v kv.Version, value []byte) row { return row{v.Seq(), string(value)} }

// rowsOf returns a store's rows.
func rowsOf(g store.Getter) (map[string]row, error) {
	it, err := g.Iter(store.IterOptions{Lower: []byte{byte(store.SpaceData)}, Upper: []byte{byte(store.SpaceData) + 1}})
	if err != nil {
		return nil, err
	}
	rows := map[string]row{}
	for it.Next() {
		b, err := it.Value()
		if err != nil {
			return nil, errors.Join(err, it.Close())
		}
		r, err := store.ParseRecord(b)
		if err != nil {
			return nil, errors.Join(err, it.Close())
		}
		rows[store.NATSKey(it.Key())] = rowOf(r.Version, r.Value)
	}
	return rows, errors.Join(it.Err(), it.Close())
}

// expected returns the result of every write and real delete in scope. Of sessions it returns those that the bucket has.
func (w *world) expected() map[string]row {
	rows := maps.Clone(w.foreign)
	for key, e := range w.log.Truth(w.scope, 1<<62) {
		if !isSession(key) {
			rows[key] = rowOf(e.Version, e.Value)
		}
	}
	if w.story.tables&sessions != 0 {
		for key, u := range w.lastMessages() {
			if isSession(key) && u.Op == kv.OpPut {
				rows[key] = rowOf(u.Version, u.Value)
			}
		}
	}
	return rows
}

// differ describes how two folds differ, or returns "".
func differ(got, want map[string]row) string {
	if maps.Equal(got, want) {
		return ""
	}
	var diff []string
	for k, v := range got {
		if want[k] != v {
			diff = append(diff, fmt.Sprintf("%s is %v, want %v", k, v, want[k]))
		}
	}
	for k, v := range want {
		if _, ok := got[k]; !ok {
			diff = append(diff, fmt.Sprintf("%s is missing, want %v", k, v))
		}
	}
	return strings.Join(diff, "; ")
}
