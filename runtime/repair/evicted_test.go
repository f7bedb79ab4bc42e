package repair

import (
	"context"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestEvictedBeforeExporter(t *testing.T) {
	for name, c := range map[string]struct {
		row                          uint64
		fold, artifact, evicts, want bool
	}{
		"the limit was removed":         {row: 4, fold: true, want: true},
		"the row is too new":            {row: 5, fold: true},
		"the log still evicts":          {row: 4, fold: true, evicts: true},
		"the exporter saw the eviction": {row: 4, fold: true, artifact: true},
		"the log never evicted":         {row: 4},
	} {
		log := kv.Retention{First: 5, EvictsCurrentValues: c.evicts}
		got := evictedBeforeExporter(c.row, kv.Cursor{SeenEvicting: c.fold}, kv.Cursor{SeenEvicting: c.artifact}, log)
		if got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

// afterRemovedLimit returns a fold that keeps an evicted row, and the artifact of a node that never had it.
func afterRemovedLimit(t *testing.T) *fleet {
	f := newFleet(t, "logstore", kvtest.Limits{MaxMessages: 1})
	follow(t, f.store, f.sim, f.write("kept"))
	apply(t, f.store, kv.Cursor{Version: kv.Revision(1), SeenEvicting: true})
	last := f.write("next", "next")

	f.sim.SetLimits(kvtest.Limits{})
	follow(t, f.exporter, f.sim, last)
	f.export(t, "a")
	return f
}

func TestRestoreKeepsRowsAfterARemovedLimit(t *testing.T) {
	f := afterRemovedLimit(t)
	f.wantRefused(t, contents(t, f.store), whyLacksEvicted, 1)

	f.write("kept")
	out, err := f.restore(t)
	testkit.Must(t, err)
	f.resume(t, out)
	f.wantTruth(t)
}

func TestAuditKeepsRowsAfterARemovedLimit(t *testing.T) {
	f := afterRemovedLimit(t)
	f.o.Mode = Continue

	for _, wantSettled := range []uint64{0, 3} { // before and after the row is written again
		follow(t, f.store, f.sim, head(t, f.sim))
		q := AuditRequest{
			Cursor:       f.store.Cursor(),
			Owed:         kv.PendingAudit{Why: kv.AuditMarkers, At: 3},
			WaitApplied:  func(context.Context, uint64) error { return nil },
			DeletesSince: func() uint64 { return 1 },
		}
		changes := recordingFolder{}
		out, err := New(f.sim, f.store, changes, f.scope, f.o).Audit(testkit.Context(t), q, new(Report))
		testkit.Must(t, err)
		if len(changes) != 0 || out.Settled != wantSettled {
			t.Errorf("got changes %v and %+v, want none and Settled %d", changes, out, wantSettled)
		}

		f.write("kept")
	}
}
