package fleet

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func inVirtualWorld(t *testing.T, test func(*world)) {
	natstest.Virtual(t, func(t *testing.T) { test(newWorld(t, natskv.BucketConfig{})) })
}

// render runs a function on the routes, and waits for its first call. Each call takes its result from the channel.
func (w *world) render(n *testNode) (results chan<- error) {
	c := make(chan error)
	go n.Render(w.ctx, func(ctx context.Context, _ *runtime.Snapshot) error {
		select {
		case err := <-c:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}, ft.RouteDesc)
	c <- nil
	return c
}

// waitFor runs WaitAll for ten seconds of virtual time, and compares its report.
func (w *world) waitFor(want string, where ...Selector) (*Report, error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	r, err := w.WaitAll(ctx, where...)
	if r.String() != want || err != nil && !errors.Is(err, ErrNotServed) {
		w.t.Fatalf("the wait gives %q (%v), want %q", r, err, want)
	}
	return r, err
}

// briefly returns a context that ends long before a restarted node stops awaiting Render.
func (w *world) briefly() context.Context {
	ctx, cancel := context.WithTimeout(w.ctx, 3*time.Second)
	w.t.Cleanup(cancel)
	return ctx
}

func TestAWaitCoversRender(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		w.node("plain", nodeConfig{})
		results := w.render(w.node("agent", nodeConfig{}))
		testkit.Value(w.waitFor("2 applied"))

		rev := w.put("a", "refused")
		if r, _ := w.waitFor("1 applied, 1 behind"); r.Behind[0].Reason != reasonRendering {
			w.t.Errorf("the reason is %q, want %q", r.Behind[0].Reason, reasonRendering)
		}
		testkit.Value(w.waitFor("2 applied", TablesOnly()))

		results <- errors.New("nginx: invalid host")
		if r, _ := w.waitFor("1 applied, 1 behind"); r.Behind[0].Detail != "nginx: invalid host" {
			w.t.Errorf("during a retry the detail is %q, want the error", r.Behind[0].Detail)
		}
		results <- errors.New("nginx: invalid host")
		_, err := w.waitFor("1 applied, 1 failed to render")
		if !strings.Contains(err.Error(), `node "agent": "nginx: invalid host"`) {
			w.t.Errorf("the error %q lacks the node or its error", err)
		}
		if r, err := w.Wait(w.ctx, rev); len(r.RenderFailed) != 1 || !errors.Is(err, ErrNotServed) {
			w.t.Errorf("a wait for the write gives %q (%v), want a failure of Render", r, err)
		}
		other := testkit.Value(ft.NewHaltedWriter(w.bucket).Put(w.ctx, &foldtestv1.Halted{Id: []byte("x")}))
		testkit.Value(w.Wait(w.ctx, other)) // the function does not read that table
		w.waitFor("1 applied, 1 failed to render")

		results <- nil  // the retry
		synctest.Wait() // until the function has returned
		testkit.Value(w.waitFor("2 applied"))
		testkit.Value(ft.NewHaltedWriter(w.bucket).Put(w.ctx, &foldtestv1.Halted{Id: []byte("y")}))
		testkit.Value(w.waitFor("2 applied"))
	})
}

func TestAWaitCoversAnAgentThatHasRestarted(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		path := filepath.Join(w.t.TempDir(), "fold")
		start := func() *testNode {
			return w.node("agent", nodeConfig{store: testkit.Value(logstore.Open(path, logstore.Options{}))})
		}
		w.put("a", "1")
		n := start()
		w.render(n)
		testkit.Must(w.t, n.Close())

		n = start()
		if r, _ := w.WaitAll(w.briefly()); len(r.Behind) != 1 || r.Behind[0].Reason != reasonNoRender {
			w.t.Errorf("behind are %+v, want one node with the reason %q", r.Behind, reasonNoRender)
		}
		w.render(n)
		testkit.Value(w.waitFor("1 applied"))
		testkit.Must(w.t, n.Close())

		n = start() // a release without Render
		_ = backoff.Sleep(w.ctx, 5*time.Second)
		testkit.Value(w.waitFor("1 applied"))
		testkit.Must(w.t, n.Close())
		start()
		testkit.Value(w.WaitAll(w.briefly()))
	})
}

func TestMinNodes(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		w.put("a", "1")
		w.node("a", nodeConfig{labels: map[string]string{"zone": "1"}})
		b := w.node("b", nodeConfig{})
		testkit.Value(w.waitFor("2 applied", MinNodes(2)))
		if _, err := w.waitFor("1 applied", MinNodes(2), Where("zone", "1")); err == nil {
			w.t.Error("the wait has passed with one selected node of two")
		}
		testkit.Must(w.t, b.Close())
		if _, err := w.waitFor("1 applied", MinNodes(2)); err == nil || !strings.Contains(err.Error(), "2 nodes are") {
			w.t.Errorf("with a stopped node the error is %v, want one that names the number", err)
		}
		passed := make(chan error)
		go func() {
			_, err := w.WaitAll(w.ctx, MinNodes(2))
			passed <- err
		}()
		_ = backoff.Sleep(w.ctx, 5*time.Second)
		w.node("b", nodeConfig{})
		testkit.Must(w.t, <-passed)
	})
}

func TestAFunctionThatHasEndedHoldsUpNoWait(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		n := w.node("agent", nodeConfig{})
		ctx, stop := context.WithCancel(w.ctx)
		err := n.Render(ctx, func(context.Context, *runtime.Snapshot) error { stop(); return nil }, ft.RouteDesc)
		if !errors.Is(err, context.Canceled) {
			w.t.Fatalf("Render returned %v, want the error of its context", err)
		}
		w.put("a", "1")
		testkit.Value(w.WaitAll(w.briefly()))
	})
}

func TestAFunctionThatRanUnderATermHoldsUpNoWait(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		path := filepath.Join(w.t.TempDir(), "fold")
		n := w.node("agent", nodeConfig{store: testkit.Value(logstore.Open(path, logstore.Options{}))})
		called := make(chan struct{})
		first := sync.OnceFunc(func() { close(called) })
		go n.Elect(w.ctx, "publisher", 10*time.Second, func(ctx context.Context) error {
			return n.Render(ctx, func(context.Context, *runtime.Snapshot) error { first(); return nil })
		})
		testkit.Receive(w.t, "the first call", called)
		testkit.Must(w.t, n.Close())
		w.node("agent", nodeConfig{store: testkit.Value(logstore.Open(path, logstore.Options{}))})
		w.put("a", "1")
		testkit.Value(w.WaitAll(w.briefly()))
	})
}

func TestAWaitFromRenderSkipsOnlyTheFunctionsThatWait(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		w.put("a", "1")
		proxy := w.render(w.node("proxy", nodeConfig{}))
		controllers := []*testNode{w.node("a", nodeConfig{}), w.node("b", nodeConfig{})}
		w.put("a", "2")
		results := make(chan error, 10)
		for _, n := range controllers {
			go n.Render(w.ctx, func(ctx context.Context, _ *runtime.Snapshot) error {
				_, err := w.WaitAll(ctx)
				results <- err
				return err
			}, ft.RouteDesc)
		}
		_ = backoff.Sleep(w.ctx, 5*time.Second)
		if len(results) > 0 {
			w.t.Fatalf("a wait has ended with %v before the proxy has the change", <-results)
		}
		proxy <- nil
		for range controllers {
			testkit.Must(w.t, testkit.Receive(w.t, "the end of a controller's wait", results))
		}
		testkit.Value(w.waitFor("3 applied"))
	})
}

func TestAWaitOutlastsAFailureThatHeals(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		var failures atomic.Int32
		go w.node("agent", nodeConfig{}).Render(w.ctx, func(context.Context, *runtime.Snapshot) error {
			if failures.Add(-1) >= 0 {
				return errors.New("the reload has failed")
			}
			return nil
		})
		testkit.Value(w.waitFor("1 applied"))
		for range 2 { // the second time follows a refusal
			failures.Store(3)
			w.put("a", "good")
			testkit.Value(w.waitFor("1 applied"))
			failures.Store(1000)
			w.put("a", "bad")
			w.waitFor("0 applied, 1 failed to render")
		}
	})
}

// failWith runs a function that returns the error which is stored in the result, or nil.
func (w *world) failWith(n *testNode) *atomic.Pointer[error] {
	result := new(atomic.Pointer[error])
	result.Store(new(error))
	go n.Render(w.ctx, func(context.Context, *runtime.Snapshot) error { return *result.Load() })
	testkit.Value(w.waitFor("1 applied"))
	return result
}

func TestAWaitDoesNotFailOnAFailureFromBeforeIt(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		result := w.failWith(w.node("agent", nodeConfig{}))
		result.Store(new(errors.New("nginx is down")))
		w.put("a", "1")
		for range 3 { // at different points of the backoff
			_ = backoff.Sleep(w.ctx, 23*time.Second)
			w.waitFor("0 applied, 1 failed to render")
		}
		_ = backoff.Sleep(w.ctx, 3*time.Second)
		result.Store(new(error))
		testkit.Value(w.WaitAll(w.briefly()))
	})
}

func TestATimeoutOfRenderIsNoRefusal(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		result := w.failWith(w.node("agent", nodeConfig{}))
		result.Store(new(fmt.Errorf("nginx still serves the old config: %w", context.DeadlineExceeded)))
		w.put("a", "1")
		w.waitFor("0 applied, 1 behind")
		w.waitFor("0 applied, 1 behind")
		result.Store(new(errors.New("nginx -t: unknown directive")))
		_ = backoff.Sleep(w.ctx, 30*time.Second)
		w.waitFor("0 applied, 1 failed to render")
	})
}

func TestAClosingAgentDoesNotConfirmWhatItHasNotRendered(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		n := w.node("agent", nodeConfig{})
		w.render(n)
		revision := w.put("a", "1")
		w.waitFor("0 applied, 1 behind")
		var during runtime.Rendered
		testkit.Must(w.t, n.OnClose(func() { during = n.Rendered(revision.Seq()) }))
		testkit.Must(w.t, n.Close())
		if during.Serving != protocol.ServingBehind {
			w.t.Errorf("while it closes the node answers %v, want %v", during.Serving, protocol.ServingBehind)
		}
	})
}

// The context of a term ends in the same way when a new bucket stops the node, which may go on later.
func TestAFunctionThatAStopHasEndedHoldsUpNoWait(t *testing.T) {
	inVirtualWorld(t, func(w *world) {
		ctx, stop := context.WithCancelCause(w.ctx)
		_ = w.node("agent", nodeConfig{}).Render(ctx, func(context.Context, *runtime.Snapshot) error {
			stop(&runtime.StoppedError{})
			return nil
		})
		w.put("a", "1")
		testkit.Value(w.WaitAll(w.briefly()))
	})
}
