package follower

import (
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestOnlyASecretThatWasWrittenDuringAGapMayHideAPurge(t *testing.T) {
	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{}))
	defer func() { testkit.Must(t, s.Close()) }()
	rows := store.Batch{Updates: []kv.Update{{Key: "secret", Op: kv.OpPut, Version: kv.Revision(1)}}}
	testkit.Must(t, s.Apply(t.Context(), &rows, kv.CursorAt(1)))

	const openedAt = 5
	f := &Follower{cfg: Config{Store: s, IsSecret: func(string) bool { return true }}}
	f.safety.gapOpenedAt = openedAt

	for revision, want := range map[uint64]bool{openedAt - 1: true, openedAt: true, openedAt + 1: false} {
		write := &kv.Update{Key: "secret", Op: kv.OpPut, Version: kv.Revision(revision)}
		isPurge, got, err := f.judgePurge(&Batch{OpenedAt: openedAt}, write)
		if got != want || isPurge || err != nil {
			t.Errorf("revision %d: got a purge %t, a possible one %t and %v; want only a possible one %t",
				revision, isPurge, got, err, want)
		}
	}
}
