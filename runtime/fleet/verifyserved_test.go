package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// strict configures a node that rejects the routes to the node "bad".
func strict() nodeConfig {
	apply := func(_ context.Context, events []ft.RouteEvent) error {
		for _, e := range events {
			if e.New.GetNodeId() == "bad" {
				return runtime.Reject(e, errors.New("no such node"))
			}
		}
		return nil
	}
	return nodeConfig{routes: []runtime.TableOption{runtime.WithHooks(runtime.Hooks[ft.RouteKey, *foldtestv1.Route]{Apply: apply})}}
}

func (w *world) wantDifferences(nodes int, want ...string) {
	w.t.Helper()
	c := w.verifyAll(nodes)
	var got []string
	for _, d := range c.Differences {
		got = append(got, fmt.Sprint(d.Key, d.Nodes, d.Have, d.Want, d.Rejection))
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestVerifyComparesWhatIsServed(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.put("a", "good")
		first, second := w.node("a", strict()), w.node("b", strict())
		w.put("a", "bad")
		last := w.putRaw("route.t.never", "\xff")
		testkit.Must(t, errors.Join(first.WaitApplied(w.ctx, last), second.WaitApplied(w.ctx, last)))
		w.wantDifferences(2)
		w.node("late", strict())
		w.wantDifferences(3, "route.t.a[late] 0 1 &{HOOK no such node}")
		w.node("lenient", nodeConfig{})
		w.wantDifferences(4, "route.t.a[late] 0 2 &{HOOK no such node}", "route.t.a[a b] 1 2 &{HOOK no such node}")
	})
}
