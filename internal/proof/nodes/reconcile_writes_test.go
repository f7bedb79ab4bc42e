package nodes

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

type editFunc = func(*route, bool) (*route, error)

func keepRow(row *route, _ bool) (*route, error) { return row, nil }

// writeBack edits the newest value of a row, in one of several ways.
func (w *world) writeBack(ctx context.Context, how string, key ft.RouteKey, edit editFunc) error {
	routes := w.Tables.Route
	row, exists, err := routes.GetRow(ctx, key)
	if err == nil {
		_, err = edit(row.Value, exists)
	}
	switch {
	case err != nil:
	case how == "Mutate":
		_, err = routes.Mutate(ctx, key, edit)
	case how == "Put":
		_, err = routes.Put(ctx, row.Value)
	case how == "Update":
		_, err = routes.Update(ctx, row.Value, row.Rev)
	case how == "Plan":
		p, err := routes.Plan(ctx, []*route{row.Value})
		if err == nil {
			_, err = p.Apply(ctx)
		}
		return err
	case how == "Batch":
		b := w.NewBatch()
		routes.UpdateIn(b, row.Value, row.Rev)
		w.Tables.Settings.PutIn(b, &foldtestv1.Settings{})
		err = b.Commit(ctx)
	}
	return err
}

func forEachWrite(t *testing.T, test func(t *testing.T, w *world, write func(context.Context) error)) {
	for _, how := range []string{"Mutate", "Put", "Update", "Batch", "Plan"} {
		for name, edit := range map[string]editFunc{"equal": keepRow, "stamped": stamp} {
			if how == "Plan" && name == "equal" { // it writes nothing
				continue
			}
			t.Run(how+"/"+name, func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					w.put("a", 1)
					test(t, w, func(ctx context.Context) error { return w.writeBack(ctx, how, keyOf("a"), edit) })
				})
			})
		}
	}
}

func TestAStatusDoesNotLoop(t *testing.T) {
	forEachWrite(t, func(t *testing.T, w *world, write func(context.Context) error) {
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
			return errors.Join(write(ctx), w.record(ctx, key, row), write(ctx))
		})
		pass(time.Minute)
		w.wantCalls("in a minute", "a=1")
		wantBetween(t, "the last revision", w.log.Bounds().Last, 3, 5)
	})
}

func TestAStatusKeepsTheBackoff(t *testing.T) {
	forEachWrite(t, func(t *testing.T, w *world, write func(context.Context) error) {
		w.start(t.Context(), func(ctx context.Context, _ ft.RouteKey, _ *route) error { return cmp.Or(write(ctx), errOutside) })
		pass(time.Minute)
		wantBetween(t, "calls", w.status().Calls, 6, 7)
	})
}

func TestAMergedChangeIsNotLost(t *testing.T) {
	forEachWrite(t, func(t *testing.T, w *world, write func(context.Context) error) {
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
			return errors.Join(w.record(ctx, key, row), backoff.Sleep(ctx, time.Second), write(ctx), write(ctx))
		})
		w.put("a", 2)
		pass(time.Minute)
		w.wantCalls("in a minute", "a=1 a=2")
	})
}

func TestAnErasedStatusIsWrittenAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, _ *route) error {
			return errors.Join(w.writeBack(ctx, "Mutate", key, stamp), backoff.Sleep(ctx, time.Second))
		})
		w.put("a", 1)
		pass(time.Minute)
		want(t, "calls", w.status().Calls, 2)
	})
}

func TestAnOwnDeleteGetsOneCall(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
			return errors.Join(w.record(ctx, key, row), w.Tables.Route.Delete(ctx, key))
		})
		pass(time.Minute)
		w.wantCalls("in a minute", "a=0 a=1")
	})
}

func TestTwoControllersDoNotSpin(t *testing.T) {
	for name, c := range map[string]struct {
		edit   editFunc
		result error
		most   uint64
	}{
		"equal":   {keepRow, nil, 2},
		"stamped": {stamp, nil, 2 * (300 + 20)},
		"failing": {stamp, errOutside, 2 * (10 + 16 + 14)}, // free echoes, doubling pauses, and retries
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.put("a", 1)
			for range 2 {
				w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, _ *route) error {
					return cmp.Or(w.writeBack(ctx, "Mutate", key, c.edit), c.result)
				})
			}
			pass(5 * time.Minute)
			wantBetween(t, name+" calls", w.status().Calls, 2, c.most)
		})
	}
}

func TestAWriteWithAnotherContextDoesNotSpin(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), func(_ context.Context, key ft.RouteKey, _ *route) error {
			return w.writeBack(t.Context(), "Mutate", key, stamp)
		})
		pass(time.Minute)
		wantBetween(t, "calls", w.status().Calls, 1, 80)
	})
}

// The function skips its write, as the guide advises, and relies on another call.
func TestAChangeThatOnlyMutateHasSeenCausesACall(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
			time.Sleep(2 * time.Second)
			_, _ = w.Tables.Route.Mutate(ctx, key, func(now *route, exists bool) (*route, error) {
				if now.GetPort() != row.GetPort() {
					return nil, errors.New("the row has changed")
				}
				return stamp(now, exists)
			})
			return backoff.Sleep(ctx, 2*time.Second)
		})
		w.put("a", 2)
		pass(3 * time.Second)
		w.put("a", 1)
		pass(time.Minute)
		row, _, err := w.Tables.Route.Get(t.Context(), keyOf("a"))
		testkit.Must(t, err)
		want(t, "the status", row.GetNodeId(), "1")
	})
}

func TestADeleteThatOnlyMutateHasSeenCausesACall(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
			time.Sleep(time.Second)
			_, _ = w.Tables.Route.Mutate(ctx, key, stamp) // it fails while the row is gone
			return w.record(ctx, key, row)
		})
		w.log.Inject(kvtest.Fault{At: kvtest.PointOpen, Delay: 5 * time.Second}) // the node misses the delete
		w.log.LoseWatches()
		w.remove("a")
		pass(2 * time.Second)
		w.put("a", 1)
		pass(time.Minute)
		w.wantCalls("in a minute", "a=1 a=1")
	})
}
