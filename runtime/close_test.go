package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

func TestCloseDoesNotWaitForWhatHangs(t *testing.T) {
	const timeout = 2 * time.Second
	for name, callbackHangs := range map[string]bool{"OnClose": false, "a callback too": true} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s, o := rig.OpenStore(t, rig.Backends[0], dir), runtime.Options{ShutdownTimeout: timeout}
				if callbackHangs {
					o.Events.Stopped = func(runtime.Cursor, error) { <-t.Context().Done() }
				}
				tb := rig.Start(t, rig.NewLog(), s, rig.StartOptions{Fold: o})
				tb.Hydrated(t)
				var called atomic.Int32
				for range 5 {
					if err := tb.Fold.OnClose(func() { called.Add(1); <-t.Context().Done() }); err != nil {
						t.Fatal(err)
					}
				}
				began := time.Now()
				err := tb.Fold.Close()
				if took := time.Since(began); took > timeout || (err != nil) != callbackHangs || called.Load() != 5 {
					t.Errorf("Close returned %v after %v, and called %d of 5 functions", err, took, called.Load())
				}
				if _, err := s.Snapshot(); !errors.Is(err, store.ErrClosed) {
					t.Errorf("a read of the store returns %v", err)
				}
			})
		})
	}
}

// stuckLog is a log whose watches do not close before released does, as when NATS hangs.
type stuckLog struct {
	*kvtest.Log
	released <-chan struct{}
}

func (l stuckLog) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := l.Log.Open(ctx, req)
	return stuckWatch{w, l.released}, err
}

type stuckWatch struct {
	kv.Watch
	released <-chan struct{}
}

func (w stuckWatch) Close(ctx context.Context) error {
	<-w.released
	return w.Watch.Close(ctx)
}

func TestCloseDoesNotWaitForAWatchThatHangs(t *testing.T) {
	const timeout = 2 * time.Second
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log, o := stuckLog{rig.NewLog(), t.Context().Done()}, runtime.Options{ShutdownTimeout: timeout}
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Fold: o})
		tb.Hydrated(t)
		began := time.Now()
		err := tb.Fold.Close()
		if took := time.Since(began); err != nil || took == 0 || took > timeout {
			t.Errorf("Close returned %v after %v", err, took)
		}
	})
}

// TestCloseAmongReaders: readers that never pause don't keep a fold from closing its store, and get an error.
func TestCloseAmongReaders(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		rig.SetHost(t, log, &indexedv1.Host{Region: "r", Name: "a", NodeId: "n1"})
		tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, t.TempDir()), runtime.Options{})
		tb.CaughtUp(t, log)
		ctx := testkit.Context(t)
		reads := []func() error{
			func() error { _, _, err := tb.Hosts.Get(ctx, ix.HostKey{Region: "r", Name: "a"}); return err },
			func() error { _, err := tb.Hosts.CountByNode(ctx, "n1"); return err },
			func() error { _, err := tb.Fold.VerifyIndexes(ctx); return err },
			func() error {
				for _, err := range tb.Hosts.List(ctx, ix.HostAll()) {
					if err != nil {
						return err
					}
				}
				return nil
			},
			func() error {
				s, err := tb.Fold.Snapshot()
				if err != nil {
					return err
				}
				return s.Close()
			},
		}
		var wg, reading sync.WaitGroup
		for i := range 4 * len(reads) {
			reading.Add(1)
			wg.Go(func() {
				err := reads[i%len(reads)]()
				reading.Done()
				for err == nil && ctx.Err() == nil {
					err = reads[i%len(reads)]()
				}
				if !errors.Is(err, store.ErrClosed) {
					t.Errorf("read %d: %v", i%len(reads), err)
				}
			})
		}
		reading.Wait()
		if err := tb.Fold.Close(); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
}

// TestCloseWaitsForReads: Close waits for reads in progress.
func TestCloseWaitsForReads(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		for i := range 10 {
			rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), "1"))
		}
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		tb.Hydrated(t)
		began, goOn, read := make(chan struct{}), make(chan struct{}), make(chan int)
		go func() {
			n := 0
			for _, err := range tb.Routes.List(context.Background(), ft.RouteAll()) {
				if n++; n == 1 {
					close(began)
					<-goOn
				}
				if err != nil {
					t.Error(err)
				}
			}
			read <- n
		}()
		testkit.Receive(t, "the read begins", began)
		closed := make(chan error, 1)
		go func() { closed <- tb.Fold.Close() }()
		testkit.Receive(t, "the fold stops", tb.Fold.Done())
		close(goOn)
		if n := testkit.Receive(t, "the read ends", read); n != 10 {
			t.Errorf("the read ended after %d rows", n)
		}
		if err := testkit.Receive(t, "Close returns", closed); err != nil {
			t.Fatal(err)
		}
		s := rig.OpenStore(t, b, dir) // the lock is given back
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestCloseReportsWhatIsLeftOpen: after its timeout, Close reports what is still open.
func TestCloseReportsWhatIsLeftOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
		tb := rig.Start(t, rig.NewLog(), s, rig.StartOptions{Fold: runtime.Options{ShutdownTimeout: 20 * time.Millisecond}})
		tb.Hydrated(t)
		snap, err := tb.Fold.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		if err := tb.Fold.Close(); err == nil || errors.Is(err, store.ErrClosed) {
			t.Errorf("Close with an open snapshot: %v", err)
		}
		if err := errors.Join(snap.Close(), s.Close()); err != nil {
			t.Error(err)
		}
	})
}
