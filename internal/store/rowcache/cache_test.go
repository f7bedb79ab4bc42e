package rowcache

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/store"
)

func resize(t *testing.T, c *Cache, n int) {
	t.Helper()
	if err := c.Resize(n); err != nil {
		t.Fatal(err)
	}
}

func newCache(t *testing.T, n int) *Cache {
	c := &Cache{}
	resize(t, c, n)
	t.Cleanup(func() { resize(t, c, 0) })
	return c
}

func get(v *View, key []byte) ([]byte, bool) {
	var value store.Value
	defer value.Release()
	ok := v.Get(key, &value)
	return bytes.Clone(value.Bytes), ok
}

func TestHitsEqualAMap(t *testing.T) {
	testkit.Long(t)
	source := rand.NewChaCha8([32]byte{1})
	r, c := rand.New(source), newCache(t, 256<<10)
	views, rows := []*View{c.NewView(), c.NewView()}, []map[string][]byte{{}, {}}
	views[1].seed = views[0].seed // equal keys collide
	for _, size := range []int{256 << 10, 0, 100, 64 << 10, 1 << 20, 20<<20 + 1} {
		resize(t, c, size)
		hits := 0
		for range 50_000 {
			i, key := r.IntN(2), fmt.Append(nil, r.IntN(1500))
			v := views[i]
			if r.IntN(4) == 0 {
				v.Invalidate(key)
				rows[i][string(key)] = make([]byte, r.IntN(600))
				_, _ = source.Read(rows[i][string(key)][len(rows[i][string(key)])/(1+r.IntN(3))/2:]) // the zeros compress
				v.Committed()
			}
			want := rows[i][string(key)]
			if got, ok := get(v, key); !ok {
				v.Add(v.Commits(), key, want)
			} else if hits++; !bytes.Equal(got, want) {
				t.Fatalf("size %d, key %s: got %x, want %x", size, key, got, want)
			}
		}
		if size >= 256<<10 && hits < 5000 {
			t.Errorf("size %d: %d hits", size, hits)
		}
	}
	if views[0].dict.Load() == nil {
		t.Error("no row was compressed")
	}
}

func TestReadThatOverlapsAWriteIsNotCached(t *testing.T) {
	v, key := newCache(t, 1<<20).NewView(), []byte("k")
	before := v.Commits()
	v.Invalidate(key)
	v.Add(v.Commits(), key, []byte("read during the commit"))
	v.Committed()
	v.Add(before, key, []byte("read before the commit"))
	if got, ok := get(v, key); ok {
		t.Fatalf("cached: %s", got)
	}
	v.Add(v.Commits(), key, []byte("new"))
	if got, _ := get(v, key); string(got) != "new" {
		t.Fatalf("got %q", got)
	}
}

func TestHotEntryOutlivesAScan(t *testing.T) {
	var r ring
	r.reset(make([]byte, 64<<10), 0, 1)
	r.put(1<<63, []byte("hot"))
	r.put(1<<62, []byte("cold"))
	for i := range uint64(2000) {
		r.put(i<<positionBits|uint64(uint32(i*2654435761)), make([]byte, 200))
		if got := r.get(nil, 1<<63); string(got) != "hot" {
			t.Fatalf("after %d others: %q", i, got)
		}
	}
	if got := r.get(nil, 1<<62); got != nil {
		t.Errorf("an overwritten entry reads as %q", got)
	}
}

func TestPositionsStartAgain(t *testing.T) {
	var r ring
	r.reset(make([]byte, 4<<10), 0, 1)
	r.head = 1<<positionBits - 8<<10
	for i := range uint64(200) {
		want := fmt.Appendf(nil, "%100d", i)
		r.put(i<<positionBits, want)
		if got := r.get(nil, i<<positionBits); !bytes.Equal(got, want) {
			t.Fatalf("entry %d: %q", i, got)
		}
	}
}

// Entries of every size go round two rings of several chunks, which share their memory.
func TestRingsDoNotOverlap(t *testing.T) {
	var rings [2]ring
	mem, random, hits := make([]byte, 1<<20+77), testkit.Rand(t, 1, 1), 0
	for i := range rings {
		rings[i].reset(mem, i, len(rings))
	}
	entry := func(n uint64) []byte { return bytes.Repeat([]byte{byte(n)}, int(1+n*n*31%(40<<10))) }
	for n := uint64(40); n < 2000; n++ {
		rings[n%2].put(n<<positionBits, entry(n))
		old := n - random.Uint64N(40)
		if got := rings[old%2].get(nil, old<<positionBits); got != nil {
			if hits++; !bytes.Equal(got, entry(old)) {
				t.Fatalf("entry %d is damaged after entry %d", old, n)
			}
		}
	}
	if hits < 500 {
		t.Errorf("%d hits", hits)
	}
}
