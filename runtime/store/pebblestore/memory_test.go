package pebblestore

import (
	"context"
	"testing"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// wideRows returns a batch of rows of 2 KiB.
func wideRows(n int) *store.Batch {
	var b store.Batch
	for i := range n {
		b.Updates = append(b.Updates, kv.Update{Key: store.NATSKey(numberedKey(i)), Op: kv.OpPut, Version: kv.Revision(1), Value: make([]byte, 2<<10)})
	}
	return &b
}

func TestReducedMemTableIsBypassed(t *testing.T) {
	m := &Memory{Bytes: 16 << 20}
	first, second := openWithin(t, m), openWithin(t, m)
	for i, c := range []struct {
		s       *Store
		rows    int
		ingests uint64
	}{{first, 200, 0}, {second, 50, 0}, {second, 60, 1}, {second, 1, 1}} {
		if err := c.s.Apply(t.Context(), wideRows(c.rows), kv.CursorAt(uint64(i+1))); err != nil {
			t.Fatal(err)
		}
		if got := c.s.db.Metrics().Ingest.Count; got != c.ingests || numberedRevision(t, c.s, c.rows-1) != 1 || c.s.bulk.keys != nil {
			t.Errorf("batch %d: %d ingests, want %d; %d bytes of keys are kept", i, got, c.ingests, cap(c.s.bulk.keys))
		}
	}
}

func TestFewStoresIngestOnlyBulkBatches(t *testing.T) {
	m := &Memory{Bytes: 48 << 20}
	openWithin(t, m)
	s := openWithin(t, m)
	if err := s.Apply(t.Context(), wideRows(200), kv.CursorAt(1)); err != nil {
		t.Fatal(err)
	}
	if n := s.db.Metrics().Ingest.Count; n != 0 || !s.share.reduced {
		t.Errorf("%d ingests; the memtable is reduced: %t", n, s.share.reduced)
	}
}

func TestSettleReleasesBulkBuffers(t *testing.T) {
	s := openWithin(t, &Memory{Bytes: 16 << 20})
	putNumbered(t, s, 10, 99)
	if s.bulk.keys == nil {
		t.Error("released during a hydrate")
	}
	if err := s.Settle(t.Context()); err != nil || s.bulk.keys != nil {
		t.Errorf("%d bytes of keys are kept: %v", cap(s.bulk.keys), err)
	}
}

func TestCrowdedCachesShrink(t *testing.T) {
	const rows = 2000
	m := &Memory{Bytes: 32 << 20}
	var stores []*Store
	for range 30 {
		stores = append(stores, openWithin(t, m))
	}
	s, ended := stores[0], canceled(t)
	if err := s.Apply(t.Context(), wideRows(rows), kv.CursorAt(1)); err != nil {
		t.Fatal(err)
	}
	if err := s.db.Flush(); err != nil {
		t.Fatal(err)
	}
	for _, s := range stores { // ends the background measurements, and takes the last one
		s.stop()
		s.flusher.Wait()
		s.measureLoop(ended)
	}
	s.rows.Close(nil)
	for i := range rows {
		numberedRevision(t, s, i)
	}
	blocks := m.blocks.Size()
	if blocks < 256<<10 || blocks > 800<<10 {
		t.Errorf("%d bytes of blocks, want a third of 2 MiB", blocks)
	}
	s.measureLoop(ended)
	if m.blocks.Size() < blocks/2 {
		t.Errorf("a measurement left %d of %d bytes of blocks", m.blocks.Size(), blocks)
	}
}

func TestScanFillsTheCacheOnlyIfAnotherStoreNeedsIt(t *testing.T) {
	const rows = 3000 // 6 MiB
	m := &Memory{Bytes: 64 << 20}
	s := openWithin(t, m)
	if err := s.Apply(t.Context(), wideRows(rows), kv.CursorAt(1)); err != nil {
		t.Fatal(err)
	}
	if err := s.Settle(t.Context()); err != nil {
		t.Fatal(err)
	}

	scan := func(when string, wantFilled bool) {
		t.Helper()
		err := store.EachValue(t.Context(), s, []byte{byte(store.SpaceData)}, func(_, _ []byte) error { return nil })
		if err != nil {
			t.Fatal(err)
		}

		size := m.blocks.Size()
		if filled := size > 5<<20; filled != wantFilled {
			t.Errorf("%s, the cache has %d bytes; want more than 5 MiB: %t", when, size, wantFilled)
		}
	}

	end := capability.Of(s).BeginScan()
	scan("during a scan", false)
	end()
	scan("after the scan", true)

	defer capability.Of(s).BeginScan()()
	other := openWithin(t, m)
	scan("beside another store", true)

	defer capability.Of(other).BeginScan()()
	scan("while both are scanned", false)
}

func canceled(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

func TestOnlyManyStoresTakeTurns(t *testing.T) {
	m := &Memory{Bytes: 48 << 20}
	first, second := openWithin(t, m), openWithin(t, m)
	if capability.Of(first).Turns() != nil || capability.Of(second).Turns() != nil {
		t.Error("two stores with 24 MiB each take turns")
	}
	third := openWithin(t, m)
	if capability.Of(first).Turns() != &m.turns || capability.Of(third).Turns() != &m.turns {
		t.Error("three stores with 16 MiB each do not take turns in their Memory's queue")
	}
}
