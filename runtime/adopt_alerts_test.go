package runtime_test

import (
	"context"
	"fmt"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// hints returns the hint of each condition that a node has, by its name.
func hints(db *itemDB) map[string]string {
	all := map[string]string{}
	for _, c := range db.Status().Conditions(time.Now()) {
		for _, f := range c.Findings {
			all[c.Name] = f.Hint
		}
	}
	return all
}

func (a *adoption) remove(from, to int) {
	for i := from; i < to; i++ {
		a.log.Remove(fmt.Sprintf("item.k%06d", i))
	}
}

// count returns the rows of a node that has caught up.
func (a *adoption) count(db *itemDB) uint64 {
	ctx := testkit.Context(a.T)
	testkit.Must(a.T, db.Sync(ctx))
	return testkit.Value(db.Tables.Count(ctx, runtime.PrefixOf(rig.ItemKey{}, 1)))
}

func unmatchedTotal(db *itemDB) string {
	w := httptest.NewRecorder()
	db.Handler().ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), "GET", "/metrics", nil))
	for line := range strings.Lines(string(testkit.Value(io.ReadAll(w.Body)))) {
		if strings.HasPrefix(line, "fold_unmatched_total") {
			return strings.TrimSpace(line[strings.LastIndexByte(line, ' '):])
		}
	}
	return "missing"
}

func TestANewNodeRaisesNoAlertForThePast(t *testing.T) {
	t.Parallel()
	for name, r := range map[string]itemRelease{"adopted": {}, "restored": {hook: "bad"}} {
		t.Run(name, func(t *testing.T) {
			a, age := newAdoption(t, "CODEC_PROTO", true), 24*time.Hour
			a.log = kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: true},
				Now: func() time.Time { return time.Now().Add(-age) }})
			a.fill(400)
			age = 0
			exporter := a.open(itemRelease{}, false, t.TempDir())
			a.count(exporter)
			a.export(exporter)
			a.evictAll()
			a.remove(100, 400)
			for i := range 100 {
				id := fmt.Sprintf("k%06d", i)
				a.log.Set("item."+id, rig.ItemProto(id, 1, "overwritten", 0))
			}

			db := a.open(r, false, t.TempDir())
			alerts := []string{"mass_change", "mass_delete", "unmatched"}
			raised := func() []string {
				has := hints(db)
				return slices.DeleteFunc(slices.Clone(alerts), func(name string) bool { return has[name] == "" })
			}
			rows, s := a.count(db), db.Status()
			if got := raised(); rows != 100 || len(got) > 0 || s.Tables[0].Removed != 0 || unmatchedTotal(db) != "0" {
				t.Errorf("%d rows, %v, %d removed, %s unmatched; want 100, no alert, 0 and 0",
					rows, got, s.Tables[0].Removed, unmatchedTotal(db))
			}
			if s.Unmatched["anchor"] != 1 {
				t.Errorf("Status.Unmatched is %v, want the key of the load", s.Unmatched)
			}

			a.log.Set("other.late", "")
			a.remove(0, 100)
			a.count(db)
			got, d := raised(), db.Status().Tables[0].MassDelete
			if !slices.Equal(got, alerts[1:]) || d.Removed != 100 || unmatchedTotal(db) != "1" {
				t.Errorf("after a wipe: %v, %+v, %s unmatched; want %v, 100 removed and 1",
					got, d, unmatchedTotal(db), alerts[1:])
			}
		})
	}
}

func TestTheHintForAWipeOfYoungRowsNamesRevert(t *testing.T) {
	t.Parallel()
	a := newAdoption(t, "CODEC_PROTO", false)
	a.fill(60)
	db := a.open(itemRelease{}, false, t.TempDir())
	a.count(db)
	a.remove(0, 60)
	a.count(db)
	if got := hints(db); !strings.Contains(got["mass_delete"], "fold revert") || got["mass_change"] != "" {
		t.Errorf("the hints are %q, want fold revert for a mass delete, and no mass change", got)
	}
}

func TestRejectionsOfAnotherProgramsTableAreNotCounted(t *testing.T) {
	t.Parallel()
	a := newAdoption(t, "CODEC_PROTO", true)
	a.log.Set("item.bad", "\xff")
	a.export(a.open(itemRelease{}, false, t.TempDir()))
	a.evictAll()
	db := a.open(withoutItems, false, t.TempDir())
	if got := db.Status().RejectedKeys; got != 0 || !hasAdopted(db) {
		t.Errorf("%d rejected keys, adopted: %v; want 0 and true", got, hasAdopted(db))
	}
}
