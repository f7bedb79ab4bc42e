package safety_test

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/safety"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// internal/proof/nodes tests confirmations on whole nodes.

func TestANodeWarnsOfANewerValueThatTheConfirmedStoreHasPassed(t *testing.T) {
	confirmed := layout.Confirmation{Revision: 20, CompleteTo: 10}
	inferred := layout.Confirmation{Revision: 20, CompleteTo: 10, Inferred: true}

	for name, c := range map[string]struct {
		confirmation layout.Confirmation
		newer        uint64
		want         bool
	}{
		"no newer value":              {confirmed, 0, false},
		"a write that it has missed":  {confirmed, 20, true},
		"a write of an earlier doubt": {confirmed, 5, true},
		"a write after it":            {confirmed, 21, false},
		"perhaps an ordinary repair":  {inferred, 20, false},
	} {
		s := testkit.Value(pebblestore.Open(filepath.Join(t.TempDir(), "store"), pebblestore.Options{BallastBytes: -1}))
		k := safety.Open(safety.Config{Store: s, Log: slog.New(slog.DiscardHandler)})

		attempt := k.BeginConfirmation(c.confirmation, kv.LogInfo{})
		attempt.NoteNewer(t.Context(), c.newer)
		attempt.End()

		kept, err := k.State()
		if got := kept != nil && kept.Further; got != c.want || err != nil {
			t.Errorf("%s: got the safety copy %+v and %v, want a warning %t", name, kept, err, c.want)
		}
		testkit.Must(t, s.Close())
	}
}
