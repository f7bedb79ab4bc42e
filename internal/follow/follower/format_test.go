package follower

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// The records that a follower has loaded are those that it would commit.
func TestFormatOfMetaRecords(t *testing.T) {
	released := map[string]string{
		"M.mirror":     "1",
		"M.mirrored":   "a.*\nb.*\n15",
		"M.loading":    "19",
		"M.unmarked":   "14",
		"M.settled":    "11",
		"M.aging":      "150",
		"M.caught-up":  "60000000000",
		"M.load-doubt": "12",
		"M.large-keys": strings.Repeat("\x01", 1024),
		"M.purge-seen": "1",
	}
	batch := store.Batch{Ops: []store.Op{{Key: []byte("M.log"), Value: []byte("\x01\xac\x02\x00")}}} // created at 150
	audit := kv.PendingAudit{Why: kv.AuditMarkers, At: 15}
	batch.Ops = append(batch.Ops, store.Op{Key: store.MetaKey(store.MetaPendingAudit), Value: audit.AppendBytes(nil)})
	for key, value := range released {
		batch.Ops = append(batch.Ops, store.Op{Key: []byte(key), Value: []byte(value)})
	}

	cursor := kv.CursorAt(15)
	cursor.SeenEvicting = true
	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{Durability: logstore.None}))
	defer func() { testkit.Must(t, s.Close()) }()
	testkit.Must(t, s.Apply(t.Context(), &batch, cursor))

	f := notRunning(cursor)
	f.cfg.Store = s
	f.cfg.Tables.Mirror = true
	f.cfg.MirroredID = "a.*\nb.*"
	f.cfg.Owned = func(*kv.Update) bool { return true }
	f.cfg.Watcher = new(struct {
		kv.Watcher
		bucket.LargeKeysOwner
	})
	f.late.on = true
	f.log.latest.Store(new(reading))
	testkit.Must(t, f.load())
	f.m.Step(machine.Resumed{Doubts: f.inherited}, nil)

	written := map[string]string{}
	for _, op := range (records{}).appendOps(nil, f.recordsAt(cursor, f.draft.Settled)) {
		written[string(op.Key)] = string(op.Value)
	}
	for key, want := range released {
		testkit.Released(t, "the record "+key, written[key], want)
	}
}
