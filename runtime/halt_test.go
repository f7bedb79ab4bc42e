package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

func TestHaltedTableGoesOnOnceItsValueIsReplaced(t *testing.T) {
	key := ft.HaltedKey{ID: "a"}
	row := func(text string) *foldtestv1.Halted { return &foldtestv1.Halted{Id: []byte("a"), Text: text} }
	reject := ft.HaltedHookFuncs{Apply: func(_ context.Context, events []ft.HaltedEvent) error {
		for _, e := range events {
			if e.New.GetText() == "bad" {
				return runtime.Reject(e, rig.ErrHook)
			}
		}
		return nil
	}}

	for _, byHook := range []bool{false, true} {
		for _, batch := range []int{1, 100} { // the correction is in a later flush, or in the same
			t.Run(fmt.Sprintf("hook %t, batch %d", byHook, batch), func(t *testing.T) {
				dir, log := t.TempDir(), rig.NewHistoryLog(5)
				run := func() (string, error) {
					o := runtime.Options{Logger: rig.Quiet}
					o.Batch.Max = batch
					o.Batch.BulkMax = batch
					b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], dir), o)
					table := testkit.Value(ft.RegisterHalted(b, ft.WithHaltedHooks(reject)))
					f := testkit.Value(b.Start(testkit.Context(t)))
					defer func() { _ = f.Close() }()

					if err := f.WaitHydrated(testkit.Context(t)); err != nil {
						return "", err
					}
					got, _, err := table.Get(testkit.Context(t), key)
					return got.GetText(), err
				}

				rig.Set(t, log, key.String(), row("first"))
				testkit.Value(run())

				if byHook {
					rig.Set(t, log, key.String(), row("bad"))
				} else {
					log.Set(key.String(), "\xff")
				}
				if _, err := run(); !errors.As(err, new(*runtime.HaltError)) {
					t.Fatalf("with the bad value: got %v, want a *HaltError", err)
				}

				rig.Set(t, log, key.String(), row("second"))
				if got, err := run(); got != "second" || err != nil {
					t.Errorf("after the correction: got %q and %v, want second", got, err)
				}
			})
		}
	}
}
