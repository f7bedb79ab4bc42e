package peers

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestClearDoubtLeavesRowsAndCursor(t *testing.T) {
	ctx := testkit.Context(t)
	s := testkit.Value(logstore.Open(t.TempDir()+"/a.log", logstore.Options{}))
	defer func() { testkit.Must(t, s.Close()) }()

	pending := kv.PendingAudit{Why: kv.AuditListing | kv.AuditMarkers, At: 7}
	batch := store.Batch{
		Updates: []kv.Update{{Key: "k.0", Op: kv.OpPut, Value: []byte("v"), Version: kv.Revision(1)}},
		Ops: []store.Op{
			{Key: store.MetaKey(store.MetaPendingAudit), Value: pending.AppendBytes(nil)},
			{Key: store.MetaKey(store.MetaUnmarked), Value: []byte("8")},
		},
	}
	for i := range marksAtOnce + 1 {
		mark := store.AppendKey(nil, store.SpaceUnconfirmed, fmt.Sprint("k.", i))
		batch.Ops = append(batch.Ops, store.Op{Key: mark, Value: []byte{}})
	}
	testkit.Must(t, s.Apply(ctx, &batch, kv.CursorAt(9)))
	want := Doubt{UpTo: 8, Unconfirmed: marksAtOnce + 1, Unmarked: true}
	if got := testkit.Value(DoubtOf(s)); got != want {
		t.Fatalf("got the doubt %+v, want %+v", got, want)
	}

	testkit.Must(t, ClearDoubt(ctx, s, 0))
	if got := testkit.Value(DoubtOf(s)); got != (Doubt{}) {
		t.Errorf("got the doubt %+v, want none", got)
	}
	if _, found, err := store.RowHeader(s, "k.0"); !found || s.Cursor() != kv.CursorAt(9) {
		t.Errorf("got the row: %v (%v), and the cursor %v; want the row and revision 9", found, err, s.Cursor())
	}
}

func TestAStaleStoreKeepsItsRecordOfWhatItHasMissed(t *testing.T) {
	ctx := testkit.Context(t)
	s := testkit.Value(logstore.Open(t.TempDir()+"/a.log", logstore.Options{}))
	defer func() { testkit.Must(t, s.Close()) }()
	earlier := kept.Record{Missed: kept.Missed{}.Lose(2, 4)}
	testkit.Must(t, s.Apply(ctx, &store.Batch{Ops: []store.Op{
		{Key: store.MetaKey(store.MetaPendingAudit), Value: kv.PendingAudit{Why: kv.AuditListing, At: 4}.AppendBytes(nil)},
		{Key: store.MetaKey(layout.MetaMissed), Value: earlier.Bytes()},
	}}, kv.CursorAt(9)))

	testkit.Must(t, ClearDoubt(ctx, s, 20))
	snap := testkit.Value(s.Snapshot())
	defer func() { testkit.Must(t, snap.Close()) }()
	offer, want := testkit.Value(kept.ReadOffer(snap)), earlier.Lose(9, 20)
	if !offer.Missed.Equal(want) || offer.Missed.Accepted != 20 || offer.Confirmation != (layout.Confirmation{}) {
		t.Errorf("got the offer %+v, want the gaps %v, accepted up to 20, and no confirmation", offer, want.Revisions)
	}
}

func TestTheRequestOfAKilledCommandExpires(t *testing.T) {
	path := filepath.Join(t.TempDir(), layout.ConfirmedGapFile)
	testkit.Must(t, os.WriteFile(path, []byte(layout.ConfirmedGap(7, 9)), 0o600))
	if log, upTo, ok := readRequest(path); log != 7 || upTo != 9 || !ok {
		t.Errorf("got %d, %d, %t from a new file; want 7, 9, true", log, upTo, ok)
	}

	testkit.Must(t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Hour)))
	if _, _, ok := readRequest(path); ok {
		t.Error("got a request from a file that is an hour old, want none")
	}
}
