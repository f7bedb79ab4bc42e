package resident

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func equal(a, b any) bool { return a == b }

// hashOf gives three keys the same hash, 0 included.
func hashOf(key int) uint64 { return uint64(key/3) * 0x9E3779B97F4A7C15 >> 7 }

func find(m *Map, key int) any { return m.Find(hashOf(key), func(k any) bool { return k == key }) }

func TestAgreesWithAMap(t *testing.T) {
	m, r := New(equal), testkit.Rand(t, 1, 2)
	var want [600]any
	for _, percentPuts := range []int{90, 50, 2, 100, 0} {
		for i := range 10_000 {
			key, other := r.IntN(len(want)), r.IntN(len(want))
			want[key] = nil
			if r.IntN(100) < percentPuts {
				want[key] = i
			}
			m.Store(hashOf(key), &Entry{key, want[key]})
			if find(m, key) != want[key] || find(m, other) != want[other] {
				t.Fatalf("keys %d and %d: got %v and %v, want %v and %v", key, other, find(m, key), find(m, other), want[key], want[other])
			}
		}
	}
	if n := len(*m.slots.Load()); m.live != 0 || n != minSlots {
		t.Errorf("an emptied map has %d rows in %d slots", m.live, n)
	}
}

// A row is never missing or older than its last Store while other rows make the table grow and shrink.
func TestFindDuringRebuilds(t *testing.T) {
	const steps = 50_000
	m := New(equal)
	m.Store(hashOf(0), &Entry{0, int64(0)})
	var stored atomic.Int64
	var reader sync.WaitGroup
	reader.Go(func() {
		for least := int64(0); least < steps; least = stored.Load() {
			if got, ok := find(m, 0).(int64); !ok || got < least {
				t.Errorf("got %d, %v after %d was stored", got, ok, least)
				return
			}
		}
	})
	for i := range steps + 1 {
		key := 1 + i%500
		m.Store(hashOf(key), &Entry{key, []any{i, nil}[i/500%2]})
		m.Store(hashOf(0), &Entry{0, int64(i)})
		stored.Store(int64(i))
	}
	reader.Wait()
}
