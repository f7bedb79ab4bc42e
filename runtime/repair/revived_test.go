package repair

import (
	"context"
	"errors"
	"testing"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

func TestARevivedRowOfASessionIsNoRewind(t *testing.T) {
	eachStore(t, func(t *testing.T, backend string) {
		for value, want := range map[string]error{"session": nil, "no owner": kv.ErrLogRewound} {
			g := newRig(t, backend, kvtest.Options{})
			g.sim.Set("revived", value)
			if err := g.store.Apply(t.Context(), &store.Batch{}, kv.CursorAt(head(t, g.sim))); err != nil {
				t.Fatal(err)
			}
			q := g.auditRequest(t)
			q.WaitApplied = func(context.Context, uint64) error { return nil }
			q.Tables.NamesSession = func(u *kv.Update) bool { return string(u.Value) == "session" }
			if _, err := g.audit(t, q); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", value, err, want)
			}
		}
	})
}
