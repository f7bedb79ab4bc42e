package follower

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestAConfirmationEndsOnlyTheGapThatItNames(t *testing.T) {
	const log, gap = 9, 5
	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{}))
	defer s.Close()
	oldRow := kv.Update{Key: "k", Op: kv.OpPut, Version: kv.Revision(1)}
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{Updates: []kv.Update{oldRow}}, kv.CursorAt(gap)))

	for name, c := range map[string]struct {
		file string
		want uint64
	}{
		"this gap":       {layout.ConfirmedGap(log, gap), 0},
		"an earlier gap": {layout.ConfirmedGap(log, gap-1), gap},
		"another log":    {layout.ConfirmedGap(log+1, gap), gap},
		"an empty file":  {"", gap},
	} {
		f := notRunning(kv.CursorAt(gap))
		f.cfg.Store = s
		f.cfg.Scope = kv.AllKeys()
		f.storePath = t.TempDir()
		f.repairs.identity = &kv.LogIdentity{CreatedUnixNano: log}
		f.adoptIdentity()
		f.log.purgeSeen.raise(gap)
		testkit.Must(t, os.WriteFile(filepath.Join(f.storePath, layout.ConfirmedGapFile), []byte(c.file), 0o600))

		testkit.Must(t, (&purgeDetector{f: f}).clearWithoutOldRows())
		if got := f.log.purgeSeen.get(); got != c.want {
			t.Errorf("%s: the gap ends at revision %d, want %d", name, got, c.want)
		}
	}
}
