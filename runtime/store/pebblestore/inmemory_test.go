package pebblestore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/storetest"
)

func TestAStoreInMemoryExportsAStoreForADisk(t *testing.T) {
	s, model := mustOpen(t, "", Options{InMemory: true}), storetest.NewModel()
	apply := func(b *store.Batch, c kv.Cursor) {
		testkit.Must(t, s.Apply(t.Context(), b, c))
		model.Apply(b, c)
	}
	checkExport := func() {
		t.Helper()
		dir := t.TempDir()
		testkit.Must(t, s.Export(t.Context(), dir))
		export := testkit.Value(Kind().Open(dir))
		testkit.Must(t, errors.Join(model.Check(s), model.Check(export), export.Close()))
		if got := mustOpen(t, dir, testOptions(storetest.ModeNone)).Cursor(); got != model.Cursor {
			t.Errorf("the export opens at %v, want %v", got, model.Cursor)
		}
	}
	checkExport()
	for n := range uint64(100) {
		apply(storetest.Script{Seed: 1, Bulk: true}.Batch(n + 1))
	}
	value := make([]byte, exportTableBytes/2)
	testkit.Value(rand.NewChaCha8([32]byte{}).Read(value))
	for n := range uint64(5) {
		apply(&store.Batch{Ops: []store.Op{{Key: fmt.Append(nil, "a", n), Value: value}}}, kv.CursorAt(101+n))
	}
	checkExport()
}

func TestAStoreInMemoryHoldsOneCopyOfARow(t *testing.T) {
	s := mustOpen(t, "", Options{InMemory: true})
	b := &store.Batch{Updates: []kv.Update{{Key: "a", Op: kv.OpPut, Value: make([]byte, 1000)}}}
	for n := range uint64(100) {
		testkit.Must(t, s.Apply(t.Context(), b, kv.CursorAt(n+1)))
	}
	if got := s.Stats().MemoryBytes; got < 1000 || got >= 2000 {
		t.Errorf("a row of 1,000 bytes takes %d, want one copy", got)
	}
}

func TestAStoreInMemoryClosesAfterItsReaders(t *testing.T) {
	s, ctx := mustOpen(t, "", Options{InMemory: true}), t.Context()
	snap := testkit.Value(s.Snapshot())
	testkit.Must(t, errors.Join(s.Apply(ctx, new(store.Batch), kv.CursorAt(1)), s.Sync(ctx), s.Settle(ctx)))
	it := testkit.Value(snap.Iter(store.IterOptions{}))
	testkit.Must(t, errors.Join(snap.Close(), snap.Close()))
	if err := s.Close(); !errors.Is(err, store.ErrBusy) {
		t.Fatalf("Close with an open iterator returns %v, want ErrBusy", err)
	}
	testkit.Must(t, errors.Join(it.Close(), it.Close(), s.Close()))
	_, getErr := s.Get([]byte("da"), new(store.Value))
	_, iterErr := s.Iter(store.IterOptions{})
	for call, err := range map[string]error{
		"Get": getErr, "Iter": iterErr, "Apply": s.Apply(ctx, new(store.Batch), kv.CursorAt(2)),
	} {
		if !errors.Is(err, store.ErrClosed) {
			t.Errorf("%s after Close returns %v, want ErrClosed", call, err)
		}
	}
	if s.Cursor() != kv.CursorAt(1) || !s.Durable().IsNone() {
		t.Errorf("the cursor is %v and the durable one %v, want 1 and none", s.Cursor(), s.Durable())
	}
}

// A wrapper embeds these types, and calls all their methods.
func TestAStoreInMemoryReturnsTheTypesOfOneOnADisk(t *testing.T) {
	s := mustOpen(t, "", Options{InMemory: true})
	b := &store.Batch{Ops: []store.Op{{Key: []byte("i2")}, {Key: []byte("i4")}}}
	testkit.Must(t, s.Apply(t.Context(), b, kv.CursorAt(1)))
	snap := testkit.Value(s.Snapshot()).(*Snapshot)
	it := testkit.Value(snap.Iter(store.IterOptions{Reverse: true})).(*iterator)
	for key, want := range map[string]string{"i1": "", "i2": "", "i3": "i2", "i4": "i2", "i5": "i4"} {
		if got, exists := it.KeyBefore([]byte(key)); string(got) != want || exists != (want != "") {
			t.Errorf("KeyBefore(%q) = %q, %v, want %q", key, got, exists, want)
		}
	}
	testkit.Must(t, errors.Join(it.Close(), snap.Close()))
	if _, err := snap.Get([]byte("i2"), new(store.Value)); !errors.Is(err, store.ErrClosed) {
		t.Errorf("Get of a closed snapshot returns %v, want ErrClosed", err)
	}
}
