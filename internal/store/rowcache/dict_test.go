package rowcache

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

func FuzzDict(f *testing.F) {
	r := rand.New(rand.NewPCG(1, 2))
	text := func(n int) []byte { // of few letters, so that it has matches of every length
		b := make([]byte, r.IntN(n))
		for i := range b {
			b[i] = byte(r.IntN(2))
		}
		return b
	}
	for i := range 300 {
		sample := text(1 + i*50)
		f.Add(sample, text(1+i))
		f.Add(sample, append(text(1+i), sample...))
	}
	f.Fuzz(func(t *testing.T, sample, row []byte) {
		d := newDict(sample[:min(len(sample), dictBytes)])
		if got := d.expand([]byte("x"), d.compress([]byte("y"), row)[1:]); !bytes.Equal(got[1:], row) {
			t.Fatalf("got %x, want %x", got[1:], row)
		}
	})
}

// Two stores with different dictionaries cache twice as many bytes as the cache has.
func TestSimilarRowsAreCompressed(t *testing.T) {
	const size, rows = 8 << 20, 20_000
	c := newCache(t, size)
	views := []*View{c.NewView(), c.NewView()}
	row := func(view, i int) (key, value []byte) {
		value = fmt.Appendf(nil, `{"id":%d,"text":"%s"}`, i, bytes.Repeat(fmt.Append(nil, "store ", view, " row ", i%7), 32))
		if i%100 == 0 {
			_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(value)
		}
		return fmt.Append(nil, "key.", i), value
	}
	for n, v := range views {
		for i := range rows {
			key, value := row(n, i)
			v.Add(0, key, value)
		}
	}
	for n, v := range views {
		hits := 0
		for i := range rows {
			key, want := row(n, i)
			if got, ok := get(v, key); ok && !bytes.Equal(got, want) {
				t.Fatalf("view %d, %s: got %q, want %q", n, key, got, want)
			} else if ok {
				hits++
			}
		}
		if hits < rows*99/100 {
			t.Errorf("view %d has %d of %d rows", n, hits, rows)
		}
	}
}

func TestCrowdedCacheMakesNoDictionary(t *testing.T) {
	var c Cache
	if err := c.Resize(1 << 20); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Resize(0) })
	for stores, want := range map[int]bool{16: true, 17: false} {
		c.SetStores(stores)
		v := c.NewView()
		for i := range 2000 {
			v.Add(0, []byte{byte(i), byte(i >> 8)}, make([]byte, 1<<10))
		}
		if got := v.dict.Load() != nil; got != want {
			t.Errorf("with %d stores, a dictionary was made: %t", stores, got)
		}
	}
}
