package blockmap

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/storetest"
)

func randomKey(r *rand.Rand) []byte { return fmt.Appendf(nil, "%c%o", "adi"[r.IntN(3)], r.IntN(1000)) }

func randomBatch(r *rand.Rand, deletePercent int) *store.Batch {
	b := new(store.Batch)
	for range 1 << r.IntN(13) {
		value := make([]byte, r.IntN(1<<r.IntN(14)))
		for i := range r.IntN(len(value) + 1) {
			value[i] = byte(r.Uint32())
		}
		b.Ops = append(b.Ops, store.Op{Key: randomKey(r), Value: value, Delete: r.IntN(100) < deletePercent})
	}
	return b
}

// checkSeeks compares reads of random keys and ranges with the model.
func checkSeeks(t *testing.T, r *rand.Rand, v *View, model *storetest.Model) {
	t.Helper()
	sorted := model.Sorted()
	for range 10 {
		o := store.IterOptions{Lower: randomKey(r), Upper: randomKey(r), Reverse: r.IntN(2) == 0}
		it := testkit.Value(v.Iter(o))
		for range 3 {
			key := string(randomKey(r))
			_, exists := model.Keys[key]
			if found := testkit.Value(v.Get([]byte(key), new(store.Value))); found != exists {
				t.Fatalf("Get finds %q: %v, want %v", key, found, exists)
			}
			want := slices.DeleteFunc(slices.Clone(sorted), func(k string) bool {
				skipped := k != key && k > key == o.Reverse
				return skipped || k < string(o.Lower) || k >= string(o.Upper)
			})
			if o.Reverse {
				slices.Reverse(want)
			}
			var got []string
			for ok := it.SeekTo([]byte(key)); ok; ok = it.Next() {
				got = append(got, string(it.Key()))
			}
			if !slices.Equal(got, want) {
				t.Fatalf("from %q with %+v, the keys are %q, want %q", key, o, got, want)
			}
		}
		testkit.Must(t, it.Close())
	}
}

func TestViewsAgreeWithAModel(t *testing.T) {
	r, m, model := rand.New(rand.NewPCG(1, 2)), New(), storetest.NewModel()
	m.memory = compressFrom // so that it compresses from the start
	for n := range 24 {
		before, modelBefore := m.View(), model.Clone()
		b, c := randomBatch(r, []int{10, 50, 99}[n/6%3]), kv.CursorAt(uint64(n+1))
		testkit.Must(t, m.Apply(b, c))
		model.Apply(b, c)
		testkit.Must(t, modelBefore.Check(before))
		for _, v := range []*View{m.View(), {blocks: before.blocks, pending: changesOf(b)}} {
			testkit.Must(t, model.Check(v))
			checkSeeks(t, r, v, model)
		}
	}
}

func TestAViewDuringALargeBatchHasAllOfIt(t *testing.T) {
	const keys, batches = 4 * rewritesPerView, 30
	m, done := New(), make(chan error, 1)
	go func() {
		var err error
		for n := byte(1); n <= batches && err == nil; n++ {
			b, value := new(store.Batch), bytes.Repeat([]byte{n}, blockBytes)
			for i := range keys {
				b.Ops = append(b.Ops, store.Op{Key: fmt.Append(nil, "d", i), Value: value})
			}
			err = m.Apply(b, kv.CursorAt(uint64(n)))
		}
		done <- err
	}()
	for ctx := testkit.Context(t); len(done) == 0; {
		v := m.View()
		testkit.Must(t, store.EachValue(ctx, v, nil, func(key, value []byte) error {
			if want := v.Cursor().Revision(); uint64(value[0]) != want {
				return fmt.Errorf("%s is of batch %d, want %d", key, value[0], want)
			}
			return nil
		}))
	}
	testkit.Must(t, <-done)
}

func TestRepetitiveEntriesTakeLittleMemory(t *testing.T) {
	shared := make([]byte, 500)
	testkit.Value(rand.NewChaCha8([32]byte{}).Read(shared))
	for name, value := range map[string][]byte{
		"index entries": nil, "rows that are alike": shared, "large rows": bytes.Repeat(shared, 40),
	} {
		m, b, size := New(), new(store.Batch), 0
		for i := 0; size < 8<<20; i++ {
			key := fmt.Appendf(nil, "iflag.0123456789ABCDEF.user-%08d.shop.new-checkout", i*7919%1_000_000)
			b.Ops, size = append(b.Ops, store.Op{Key: key, Value: value}), size+len(key)+len(value)
		}
		for ops := range slices.Chunk(b.Ops, len(b.Ops)/10) {
			testkit.Must(t, m.Apply(&store.Batch{Ops: ops}, kv.CursorAt(1)))
		}
		if got := m.View().memory; got > size/3 {
			t.Errorf("%d bytes of %s take %d, want at most a third", size, name, got)
		}
		for i := range b.Ops {
			b.Ops[i].Delete = true
		}
		testkit.Must(t, m.Apply(b, kv.CursorAt(2)))
		if got := m.View().memory; got != 0 {
			t.Errorf("deleted %s take %d bytes, want 0", name, got)
		}
	}
}

func TestASmallMapReplacesAValueWithoutDecodingItsBlock(t *testing.T) {
	m, b, value := New(), new(store.Batch), make([]byte, 100)
	for i := range 300 {
		b.Ops = append(b.Ops, store.Op{Key: fmt.Append(nil, "d", i), Value: value})
	}
	testkit.Must(t, m.Apply(b, kv.CursorAt(1)))
	key := []byte("d7")
	if got, ok := m.blocks.atOrBefore(key).withValue(entry{key, value}); !ok {
		t.Errorf("withValue declines a new block, which counts %d changed bytes, want 0", got.changed)
	}
}

func TestOnlyALargeMapCompressesForASmallSaving(t *testing.T) {
	op := store.Op{Key: []byte("da"), Value: make([]byte, 2*blockBytes)}
	testkit.Value(rand.NewChaCha8([32]byte{}).Read(op.Value[len(op.Value)/4:]))
	for memory, want := range map[int]bool{compressFrom: false, largeFrom: true} {
		m := New()
		m.memory = memory
		testkit.Must(t, m.Apply(&store.Batch{Ops: []store.Op{op}}, kv.CursorAt(1)))
		if got := m.blocks.atOrBefore(op.Key).compressed; got != want {
			t.Errorf("in a map of %d bytes, compressed is %v for a saving of a quarter, want %v", memory, got, want)
		}
	}
}

// The block is damaged, so that each read of its data fails.
func TestAMissDoesNotUncompressALargeValue(t *testing.T) {
	m, key := New(), []byte("da")
	testkit.Must(t, m.Apply(&store.Batch{Ops: []store.Op{{Key: key, Value: make([]byte, compressFrom)}}}, kv.Cursor{}))
	clear(m.blocks.atOrBefore(key).data)
	if found, err := m.View().Get([]byte("db"), new(store.Value)); found || err != nil {
		t.Errorf("Get of the next key returns %v, %v, want false and no error", found, err)
	}
	if _, err := m.View().Get(key, new(store.Value)); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("Get of the large value returns %v, want ErrCorrupt", err)
	}
}
