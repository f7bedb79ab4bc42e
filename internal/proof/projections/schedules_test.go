package projections

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/testkit"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

var errFault = errors.New("injected fault")

// fault is the n-th occasion of one kind.
type fault struct {
	kind string
	n    int64
	seen atomic.Int64
}

var faultKinds = []string{"commit fails", "crash before commit", "crash after commit", "read of a row fails", "stream fails", "apply panics"}

func (f *fault) strikes(kind string) bool { return kind == f.kind && f.seen.Add(1) == f.n }

// faultyStore calls committed after each commit. After a crash it accepts no writes.
type faultyStore struct {
	store.Store
	*fault
	crashed   atomic.Bool
	committed func()
}

func (s *faultyStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	if s.strikes("commit fails") {
		return errFault
	}
	if !s.crashed.Load() && !s.strikes("crash before commit") {
		err := s.Store.Apply(ctx, b, c)
		s.committed()
		if !s.strikes("crash after commit") {
			return err
		}
	}
	s.crashed.Store(true)
	return store.ErrPoisoned
}

func (s *faultyStore) Get(key []byte, v *store.Value) (bool, error) {
	if (key[0] == 'd' || key[1] == 'd') && s.strikes("read of a row fails") {
		return false, errFault
	}
	return s.Store.Get(key, v)
}

// stories prepare a stream and a store. They return the options of the start that gets the fault.
var stories = map[string]func(w *world, dir string) runtime.ProjectionOptions{
	"new node": func(w *world, _ string) runtime.ProjectionOptions {
		w.fill(1, 20)
		return options("1", 3)
	},
	"far behind": func(w *world, _ string) runtime.ProjectionOptions { // its flushes are extended
		w.fill(7, 30)
		o := options("1", 2)
		o.Batch.BulkMax, o.CacheBytes = 4, 900
		return o
	},
	"new version": func(w *world, dir string) runtime.ProjectionOptions {
		w.fill(2, 16)
		testkit.Check(w.live(dir, options("1", 0)).Close())
		w.fill(3, 4)
		return options("2", 3)
	},
	"trimmed": func(w *world, dir string) runtime.ProjectionOptions {
		w.fill(4, 8)
		testkit.Check(w.live(dir, options("1", 0)).Close())
		w.fill(5, 12)
		o, source := options("1", 3), w.source()
		w.export(source, "1")
		w.fill(6, 6)
		w.first, o.Repair.Source = 20, source
		return o
	},
}

// TestSchedules plays each story with each fault at each occasion. After every commit and every start, the rows that are
// served must be exactly those of one version at their cursor.
func TestSchedules(t *testing.T) {
	for name, story := range stories {
		for _, kind := range faultKinds {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				inWorld(t, func(w *world) {
					dir, n := w.TempDir(), int64(1)
					o := story(w, dir)
					for ; w.play(dir, o, &fault{kind: kind, n: n}, o.Version); n++ {
						if name == "new version" && kind == "crash after commit" { // the deployment is rolled back
							w.play(dir, o, &fault{kind: kind, n: n}, "1")
						}
					}
					w.Logf("%d schedules", n-1)
					if n < 4 {
						w.Error("too few occasions for the fault")
					}
				})
			})
		}
	}
}

// play runs a copy of a store with the fault, then restarts it as version then. It reports whether the fault struck.
func (w *world) play(from string, o runtime.ProjectionOptions, f *fault, then string) bool {
	dir := w.TempDir()
	testkit.Check(os.CopyFS(dir, os.DirFS(from)))
	w.call = func() error {
		if f.strikes("stream fails") {
			return projection.Unavailable(errFault)
		}
		return nil
	}
	var calls atomic.Uint64
	o.CacheBytes = cmp.Or(o.CacheBytes, 400)
	for life, version := range []string{o.Version, then} {
		var running atomic.Pointer[tf.TallyProjection]
		s := &faultyStore{Store: w.open(dir), fault: f, committed: func() {
			if p := running.Load(); p != nil && w.served(p) == "" {
				w.Errorf("the rows at cursor %v are of no version", p.Cursor())
			}
		}}
		own := o
		own.Version = version
		p, err := w.project(s, func(tx *tf.TallyTx, r tf.TallyRecord) error {
			calls.Add(1)
			err := applyOf(version)(tx, r)
			if f.strikes("apply panics") {
				panic(errFault)
			}
			return err
		}, own)
		if err != nil && life == 0 {
			continue
		}
		running.Store(testkit.Value(p, err))
		s.committed()
		if err := p.WaitHydrated(w.ctx); err == nil || !s.crashed.Load() {
			w.verify(p, version)
		}
		if life == 0 && f.seen.Load() < f.n {
			testkit.Check(p.Close())
			return false
		}
		if life == 1 {
			testkit.Check(store.EachValue(w.ctx, s, []byte("n"), func(key, _ []byte) error { return fmt.Errorf("%q is left of the rebuild", key) }))
		}
		testkit.Check(p.Close())
	}
	if most := w.tail() + uint64(o.Batch.Max); then == o.Version && o.Batch.BulkMax == 0 && calls.Load() > most {
		w.Errorf("apply was called %d times, want at most %d: more than one batch was repeated", calls.Load(), most)
	}
	if w.Failed() {
		w.Fatalf("with occasion %d of %q, then version %q", f.n, f.kind, then)
	}
	return true
}
