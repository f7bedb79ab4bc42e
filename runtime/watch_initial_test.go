package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// watcher reads one Watch on a goroutine of its own.
type watcher struct {
	mu     sync.Mutex
	seen   []string
	err    error
	ended  bool
	cancel context.CancelFunc
}

// watch begins a Watch. Within a synctest bubble, synctest.Wait then waits until it has read what there is.
func watch[K runtime.Key, V proto.Message](table *runtime.Table[K, V], prefixes []runtime.Prefix[K], show func(*runtime.Event[K, V]) string, opts ...runtime.WatchOption) *watcher {
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{cancel: cancel}
	go func() {
		for e, err := range table.Watch(ctx, prefixes, opts...) {
			w.mu.Lock()
			if err != nil {
				w.err = err
			} else {
				w.seen = append(w.seen, show(&e))
			}
			w.mu.Unlock()
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.ended = true
	}()
	return w
}

func (w *watcher) take() string {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	s := strings.Join(w.seen, ", ")
	w.seen = nil
	return s
}

func (w *watcher) end(t *testing.T) error {
	t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.ended {
		t.Error("the watch is still running")
	}
	return w.err
}

func showRoute(e *ft.RouteEvent) string {
	s := fmt.Sprintf("%d %v %s/%s", e.Rev.Seq(), e.Op, e.Key.Tenant, e.Key.Domain)
	if e.New != nil {
		s += "=" + e.New.NodeId
	}
	switch old, had, err := e.Old(); {
	case errors.Is(err, runtime.ErrNoOld):
	case err != nil:
		s += "<" + err.Error()
	case had:
		s += "<" + old.NodeId
	default:
		s += "<-"
	}
	if e.Hydrating {
		s += " hydrating"
	}
	return s
}

// feedTest runs f in a bubble with a hydrated fold.
func feedTest(t *testing.T, o rig.StartOptions, f func(t *testing.T, log *kvtest.Log, tb *rig.Tables)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewHistoryLog(16)
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), o)
		tb.Hydrated(t)
		f(t, log, tb)
		tb.Close(t)
	})
}

// viewedStore calls before, once, when a view is about to be made.
type viewedStore struct {
	store.Store
	before func()
}

func (s *viewedStore) Snapshot() (store.Snapshot, error) {
	if f := s.before; f != nil {
		s.before = nil
		f()
	}
	return s.Store.Snapshot()
}

// TestInitialRowsAreNotRepeatedAsChanges: a change that is committed after the watcher subscribes, and before its initial rows
// are read, appears only in those rows.
func TestInitialRowsAreNotRepeatedAsChanges(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewHistoryLog(8)
		s := &viewedStore{Store: rig.OpenStore(t, b, t.TempDir())}
		tb := rig.Start(t, log, s, rig.StartOptions{})
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb.CaughtUp(t, log)
		s.before = func() {
			rig.SetRoute(t, log, rig.Route("t", "b", "2"))
			tb.CaughtUp(t, log)
		}
		var got []string
		for e, err := range tb.Routes.Watch(testkit.Context(t), nil, runtime.WithInitial()) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(e.Key.Domain, " hydrating ", e.Hydrating))
			if e.Key.Domain == "c" {
				break
			}
			if len(got) == 2 {
				rig.SetRoute(t, log, rig.Route("t", "c", "3"))
			}
		}
		if want := []string{"a hydrating true", "b hydrating true", "c hydrating false"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
