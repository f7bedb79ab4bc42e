package nodes

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/sys/backoff"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
)

// lagging makes each commit of routes take five seconds.
func lagging() fold.Option {
	return fold.Hooks(ft.RouteDesc, nil, func(ctx context.Context, _ []ft.RouteEvent) error { return backoff.Sleep(ctx, 5*time.Second) })
}

// An election on another bucket does not wait for this one.
func TestANodeThatIsBehindCatchesUpFirst(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		pass(time.Minute)
		w.remove("a")
		w.put("b", 1)
		w.log.Set("route.u.a", "out of scope")
		w.start(t.Context(), w.record)
		pass(time.Minute)
		w.wantCalls("in a minute", "a=0 b=1 b=1") // b may have taken over what a had
	}, lagging(), fold.Scope("route.t."))
}

func TestARowThatTheNodeLacksIsNoOrphan(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		pass(time.Minute)
		slow := func(ctx context.Context, _ ft.RouteKey, _ *route) error { return backoff.Sleep(ctx, time.Second) }
		w.start(t.Context(), slow, fold.AfterFirstPass(func(ctx context.Context) error {
			has, err := w.Tables.Route.Has(ctx, keyOf("b"))
			fmt.Fprintf(&w.calls, "b=%t", has)
			return err
		}))
		w.put("b", 1)
		pass(time.Minute)
		w.wantCalls("of AfterFirstPass", "b=true")
	}, lagging())
}

func TestANodeThatIsAlwaysBehindBegins(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), w.record)
		for port := range uint32(20) {
			w.put("a", port)
			pass(time.Second)
		}
		want(t, "the first pass is done", w.status().FirstPassDone, true)
	}, lagging())
}

func TestTheHeadOfAReplacedLogIsNotAwaited(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		pass(time.Second)
		for port := range uint32(20) {
			w.put("a", port)
		}
		w.start(t.Context(), w.record)
		w.log.Recreate()
		w.put("b", 1)
		pass(5 * time.Minute)
		w.wantCalls("after the adoption", "a=0 b=1 b=1")
	}, lagging())
}
