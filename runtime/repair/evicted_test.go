package repair

import (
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
