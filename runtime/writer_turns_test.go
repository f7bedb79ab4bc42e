package fold_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
)

func TestTheCallersOfMutateLoseNoRaceToEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers = 64
		log := rig.NewLog()
		w := ft.NewRouteWriter(log, runtime.WithMutateAttempts(1))
		increment := func(v *foldtestv1.Route, _ bool) (*foldtestv1.Route, error) {
			time.Sleep(time.Millisecond)
			v.Port++
			return v, nil
		}
		var wg sync.WaitGroup
		for range callers {
			wg.Go(func() {
				if _, err := w.Mutate(t.Context(), rig.RouteKey("t", "n"), increment); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if got := entry(t, log, "route.t.n").Version.Seq(); got != callers {
			t.Errorf("the row is at revision %d, want %d", got, callers)
		}
	})
}
