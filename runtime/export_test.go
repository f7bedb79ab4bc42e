package runtime_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
)

// checkedStore is a store whose exports are opened by open.
type checkedStore struct {
	store.Store
	open func(store.Kind, string) (store.Store, error)
}

func (s *checkedStore) Kind() store.Kind {
	k := s.Store.Kind()
	return store.Kind{Backend: k.Backend, Reads: k.Reads, Open: func(dir string) (store.Store, error) { return s.open(k, dir) }}
}

// TestExportUnderWrites: an export is the fold at one commit, and blocks later commits only while the store writes its files.
// Here the export's checks wait for such a commit.
func TestExportUnderWrites(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		var tb *rig.Tables
		checks := 0
		s := &checkedStore{Store: rig.OpenStore(t, b, dir), open: func(k store.Kind, dir string) (store.Store, error) {
			checks++
			for n := range 20 {
				rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(n), "after"))
			}
			rig.WaitApplied(t, tb, runtime.Seq(40))
			return k.Open(dir)
		}}
		tb = rig.Start(t, log, s, rig.StartOptions{})
		for n := range 20 {
			rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(n), "before"))
		}
		tb.CaughtUp(t, log)
		before := rig.DigestOf(t, tb)
		out := filepath.Join(dir, "artifact")
		m, err := tb.Fold.Export(testkit.Context(t), out)
		if err != nil || m.Cursor.Revision() != 20 || m.Bucket != "test" || !m.Scope.IsAll() || len(m.Schemas) != 7 || m.Log.CreatedUnixNano == 0 || checks != 1 {
			t.Fatalf("%+v, %v, %d checks", m, err, checks)
		}
		if rig.DigestOf(t, tb) == before {
			t.Error("nothing was applied meanwhile")
		}
		tb.Close(t)

		copied := filepath.Join(dir, "copy")
		if _, err := artifact.Import(testkit.Context(t), out, copied, artifact.Options{Kinds: []store.Kind{s.Store.Kind()}, Bucket: "test", Scope: &m.Scope, Log: m.Log.CreatedUnixNano}); err != nil {
			t.Fatal(err)
		}
		imported, err := rig.OpenExport(b, copied)
		if err != nil {
			t.Fatal(err)
		}
		if at := imported.Cursor().Revision(); at != 20 {
			t.Errorf("the copy opens at revision %d", at)
		}
		again := rig.Start(t, log, imported, rig.StartOptions{})
		again.CaughtUp(t, log)
		rig.WantRoute(t, again, "t", "7", "after")
	})
}

// TestExportThatFails: the fold keeps running, and nothing is left behind.
func TestExportThatFails(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir, out := rig.NewLog(), t.TempDir(), t.TempDir()
		s := &checkedStore{Store: rig.OpenStore(t, b, dir), open: func(store.Kind, string) (store.Store, error) { return nil, store.ErrCorrupt }}
		tb := rig.Start(t, log, s, rig.StartOptions{})
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb.CaughtUp(t, log)
		if m, err := tb.Fold.Export(testkit.Context(t), filepath.Join(out, "artifact")); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("%+v, %v", m, err)
		}
		if left, err := os.ReadDir(out); err != nil || len(left) > 0 {
			t.Errorf("left %v, %v", left, err)
		}
		if _, err := tb.Fold.Export(testkit.Context(t), filepath.Join(out, "missing", "artifact")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("into no folder: %v", err)
		}
		rig.SetRoute(t, log, rig.Route("t", "a", "2"))
		tb.CaughtUp(t, log)
		rig.WantRoute(t, tb, "t", "a", "2")
	})
}
