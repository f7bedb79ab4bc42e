package runtime_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// fullForMark is a store whose disk is full when it commits layout.ErasingMark. Unlike a rig.FaultStore, it erases.
type fullForMark struct{ *pebblestore.Store }

func (s fullForMark) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	mark := store.MetaKey(layout.ErasingMark())
	if slices.ContainsFunc(b.Ops, func(op store.Op) bool { return slices.Equal(op.Key, mark) }) {
		return store.ErrDiskFull
	}
	return s.Store.Apply(ctx, b, c)
}

func TestAFullDiskAtTheFirstStartPutsOffTheRecordOfErasures(t *testing.T) {
	a, dir := newSecret(t), t.TempDir()
	backend, full := rig.Backends[1], rig.Backends[1]
	full.Open = func(dir string) (store.Store, error) {
		return fullForMark{testkit.Value(backend.Open(dir)).(*pebblestore.Store)}, nil
	}
	for want, b := range []rig.Backend{full, backend} {
		l := withSecret.start(t, a.codec, b, dir, a.log, rig.RunOptions{})
		rows, filters := l.Rows(), testkit.Value(layout.Erasing(l.Store))
		l.End()
		if len(rows) != 1 || len(filters) != want {
			t.Fatalf("start %d serves %v and vouches for %q, want one row and %d tables", want+1, rows, filters, want)
		}
	}
}

// The bucket keeps its first message, so the node resumes its watch, and sees only a gap where the purge was.
func TestAMissedPurgeErasesTheJournalOfATableThatTheProgramLacks(t *testing.T) {
	t.Parallel()
	a, dir := newAdoption(t, "CODEC_PROTO", false), t.TempDir()
	a.fill(1)
	a.log.Set("item.a", rig.ItemProto("a", 1, purgedText, 0))
	a.visit(withSecret, dir)
	db := a.open(withoutItems, false, dir)
	a.log.Set("item.a", rig.ItemProto("a", 1, "second", 0)) // the journal gets the secret
	testkit.Must(t, errors.Join(db.Sync(testkit.Context(t)), db.Close()))
	a.wantHeld(dir)
	a.rotate(rig.ItemProto("a", 1, "third", 0))
	a.visit(withoutItems, dir) // Close tidies the journal, as a running node does every 10 s
	a.open(withoutItems, false, dir)
	a.wantErased(dir)
}
