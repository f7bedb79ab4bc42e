package follower

import (
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/store/layout"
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

func TestFormatOfTheRecordsOfExpiries(t *testing.T) {
	released := map[string]string{
		"M.expired": "kept", "M.outlives": "c.* d.*", "M.seen-ttl": "1", "M.dropped": "a.{id} b.*",
	}
	cursor, path := kv.CursorAt(15), filepath.Join(t.TempDir(), "store")
	cursor.SeenEvicting = true
	s := testkit.Value(logstore.Open(path, logstore.Options{Durability: logstore.None}))
	t.Cleanup(func() { testkit.Must(t, s.Close()) })
	for key, value := range released {
		op := store.Op{Key: []byte(key), Value: []byte(value)}
		testkit.Must(t, s.Apply(t.Context(), &store.Batch{Ops: []store.Op{op}}, cursor))
	}

	f := notRunning(cursor)
	f.cfg.Store, f.seenTTL = s, new(bucket.SeenTTL)
	f.cfg.Tables.OnlyTTLs, f.cfg.Tables.KeepsPattern = f.onlyTTLs, func(string) bool { return false }
	f.cfg.Tables.Outlives, f.cfg.Tables.Outliving = func(string) bool { return true }, []string{"c.*", "d.*"}
	f.log.latest.Store(new(reading))
	testkit.Must(t, f.load())
	if f.draft.PendingAudit.Why != 0 {
		t.Errorf("the store has the pending audit %v, want none", f.draft.PendingAudit)
	}

	written := map[string]string{}
	for _, op := range (records{}).appendOps(nil, f.recordsAt(cursor, f.draft.Settled)) {
		written[string(op.Key)] = string(op.Value)
	}
	for key, value := range released {
		testkit.Released(t, "the record "+key, written[key], value)
	}
	testkit.Released(t, "the record of a store that keeps no expired rows", string(layout.ExpiredGone), "gone")
}
