package badrow_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestWindowsFindTheRowsThatChangesFinds(t *testing.T) {
	const rows = 500
	log := kvtest.NewLog(kvtest.Options{})
	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{}))
	defer s.Close()
	keyOf := func(i int) string { return fmt.Sprintf("row.%03d", i) }
	var revisions []uint64
	for i := range rows {
		revisions = append(revisions, log.Set(keyOf(i), "old"))
	}
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{Updates: log.Retained()}, s.Cursor()))
	for i := 0; i < rows; i += 5 {
		log.Set(keyOf(i), "new")
		log.Remove(keyOf(i + 1))
		log.RemoveMessage(revisions[i+2])
	}
	table := badrow.Table{
		Bounds: store.WithPrefix(store.AppendKey(nil, store.SpaceData, "row.")),
		Owns:   func(string) bool { return true }, AbsenceRemoves: true, After: rows,
	}
	want := map[string]bool{}
	for _, u := range testkit.Value(badrow.Changes(t.Context(), log, s, table)) {
		want[u.Key] = true
	}
	replaces := func(*kv.Update) badrow.Fate { return badrow.Replaces }
	for limit, wantWindows := range map[int]int{30: 17, 400: 2, rows: 1} {
		var w *badrow.Window
		got, windows := map[string]bool{}, 0
		for i := range rows {
			if w == nil || !w.Reaches(keyOf(i)) {
				w = testkit.Value(badrow.ReadWindow(t.Context(), s, table, keyOf(i), limit))
				testkit.Must(t, w.Compare(t.Context(), log, table, replaces))
				windows++
			}
			if outdated, _ := w.Outdated(badrow.Event{Key: keyOf(i), Revision: revisions[i]}); outdated {
				got[keyOf(i)] = true
			}
		}
		if len(got) != rows/5*3 || !maps.Equal(got, want) || windows != wantWindows || !w.Unwatched {
			t.Errorf("%d windows of %d rows find %d rows, and Changes %d", windows, limit, len(got), len(want))
		}
	}
}
