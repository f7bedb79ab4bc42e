package healing

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// wantKnownFiles fails for a file that the table in package layout lacks. Such a file would be left behind when its store moves.
func wantKnownFiles(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	testkit.Must(t, err)
	for _, e := range entries {
		if _, known := layout.HandlingOf(e.Name()); !known {
			t.Errorf("the store has the file %q; add a row for it in internal/store/layout/files.go", e.Name())
		}
	}
}

func TestTheTableHasEveryFileOfARunningStore(t *testing.T) {
	all := []fold.Option{fold.Overlap(), fold.Artifacts(), fold.Join("a", nil), onSiteLoad(func() error { return nil })}
	s, old, dir := runningShop(t, all...)
	testkit.Must(t, old.Tables.Site.Delete(testkit.Context(t), nodetest.ShopKey))
	wantKnownFiles(t, dir)

	db := nodetest.Open(t, s, dir, all...)
	wantKnownFiles(t, dir)
	wantKnownFiles(t, db.Status().Store.Path)
	testkit.Must(t, old.Close())
	testkit.Must(t, db.Close())
	wantKnownFiles(t, dir)

	testkit.Must(t, os.WriteFile(filepath.Join(dir, layout.DamageFile), []byte("a bad block"), 0o600))
	nodetest.Open(t, s, dir, all...)
	wantKnownFiles(t, dir)
	wantKnownFiles(t, filepath.Join(dir, layout.AsideFolder))
}
