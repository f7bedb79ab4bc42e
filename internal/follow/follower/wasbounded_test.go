package follower

import (
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestFormatOfWasBounded(t *testing.T) {
	const key = "M.was-bounded"
	for released, want := range map[string]bool{"1": true, "": false} {
		cursor, path := kv.CursorAt(15), filepath.Join(t.TempDir(), "store")
		s := testkit.Value(logstore.Open(path, logstore.Options{Durability: logstore.None}))
		t.Cleanup(func() { testkit.Must(t, s.Close()) })
		op := store.Op{Key: []byte(key), Value: []byte(released), Delete: released == ""}
		testkit.Must(t, s.Apply(t.Context(), &store.Batch{Ops: []store.Op{op}}, cursor))

		f := notRunning(cursor)
		f.cfg.Store = s
		f.log.latest.Store(new(reading))
		testkit.Must(t, f.load())
		if got := f.fill.wasBounded.Load(); got != want {
			t.Errorf("the record %q is read as %t, want %t", released, got, want)
		}

		written := map[string]string{}
		for _, op := range (records{}).appendOps(nil, f.recordsAt(cursor, f.draft.Settled)) {
			written[string(op.Key)] = string(op.Value)
		}
		testkit.Released(t, "the record "+key, written[key], released)
	}
}
