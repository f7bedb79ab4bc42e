package eviction

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestWhatAWriteOfAKeptRowWaitsFor(t *testing.T) {
	byAge := kv.Retention{EvictsCurrentValues: true, MaxAge: time.Hour}
	bySize := kv.Retention{EvictsCurrentValues: true, EvictsByLimit: true}
	byTTL := kv.Retention{EvictsCurrentValues: true, EvictsInside: true}
	byAgeAndTTL := kv.Retention{EvictsCurrentValues: true, EvictsInside: true, MaxAge: time.Hour}

	for name, c := range map[string]struct {
		log           kv.LogInfo
		seen, bounded bool
		upTo          uint64
	}{
		"no limit":         {upTo: 20},
		"a removed limit":  {seen: true, bounded: true, upTo: 20},
		"a max age":        {log: kv.LogInfo{Retention: byAge}, bounded: true, upTo: 9},
		"discard old":      {log: kv.LogInfo{Retention: bySize}, bounded: true, upTo: 9},
		"TTLs":             {log: kv.LogInfo{Retention: byTTL}, seen: true, upTo: 20},
		"TTLs and max age": {log: kv.LogInfo{Retention: byAgeAndTTL}, bounded: true, upTo: 20},
		"a mirror":         {log: kv.LogInfo{Retention: byAge, Mirror: true, Lag: 3}, bounded: true, upTo: 23},
	} {
		c.log.First = 10
		c.log.Last = 20
		if got := IsBounded(c.log.Retention, c.seen); got != c.bounded {
			t.Errorf("%s: IsBounded returns %t, want %t", name, got, c.bounded)
		}
		if got := EvictedUpTo(c.log); got != c.upTo {
			t.Errorf("%s: EvictedUpTo returns %d, want %d", name, got, c.upTo)
		}
	}
}
