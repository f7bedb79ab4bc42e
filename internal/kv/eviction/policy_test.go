package eviction

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

var (
	byAge       = kv.Retention{EvictsCurrentValues: true, MaxAge: time.Hour, AgeLimit: time.Hour}
	bySize      = kv.Retention{EvictsCurrentValues: true, EvictsByLimit: true}
	byTTL       = kv.Retention{EvictsCurrentValues: true, EvictsInside: true}
	byAgeAndTTL = kv.Retention{EvictsCurrentValues: true, EvictsInside: true, MaxAge: time.Hour}
)

func TestQuestionsOfAPolicy(t *testing.T) {
	questions := map[string]func(Policy) bool{
		"Evicts": Policy.Evicts, "ByAge": Policy.ByAge, "BySize": Policy.BySize, "ByTTL": Policy.ByTTL,
		"OnlyByTTL": Policy.OnlyByTTL, "Bounded": Policy.Bounded, "HasEvicted": Policy.HasEvicted,
		"EvictsOrDid": Policy.EvictsOrDid, "NeverEvicts": Policy.NeverEvicts, "Ended": Policy.Ended,
		"HasKeptRows": Policy.HasKeptRows, "ListsAllRows": Policy.ListsAllRows,
	}

	for _, c := range []struct {
		name  string
		r     kv.Retention
		first uint64
		seen  bool
		yes   string
	}{
		{"no limit", kv.Retention{}, 9, false, "NeverEvicts ListsAllRows"},
		{"unknown", kv.Retention{Unknown: true}, 9, false, ""},
		{"a removed limit", kv.Retention{}, 9, true, "EvictsOrDid Ended HasKeptRows"},
		{"a max age, unused", byAge, 1, false, "Evicts EvictsOrDid ByAge Bounded HasKeptRows ListsAllRows"},
		{"a max age", byAge, 9, false, "Evicts EvictsOrDid ByAge Bounded HasKeptRows HasEvicted"},
		{"discard old", bySize, 9, true, "Evicts EvictsOrDid BySize Bounded HasKeptRows HasEvicted"},
		{"TTLs", byTTL, 1, true, "Evicts EvictsOrDid ByTTL OnlyByTTL HasEvicted"},
		{"TTLs and a max age", byAgeAndTTL, 1, false, "Evicts EvictsOrDid ByAge ByTTL Bounded HasKeptRows HasEvicted"},
	} {
		c.r.First = c.first
		p := Of(c.r).Remembering(kv.Cursor{SeenEvicting: c.seen})
		for name, ask := range questions {
			if got, want := ask(p), slices.Contains(strings.Fields(c.yes), name); got != want {
				t.Errorf("%s: %s returns %t, want %t", c.name, name, got, want)
			}
		}
	}
}

func TestWhatAWriteOfAKeptRowWaitsFor(t *testing.T) {
	for name, c := range map[string]struct {
		log  kv.LogInfo
		want uint64
	}{
		"a removed limit":    {kv.LogInfo{}, 20},
		"a max age":          {kv.LogInfo{Retention: byAge}, 9},
		"discard old":        {kv.LogInfo{Retention: bySize}, 9},
		"TTLs and a max age": {kv.LogInfo{Retention: byAgeAndTTL}, 20},
		"a mirror":           {kv.LogInfo{Retention: byAge, Mirror: true, Lag: 3}, 20},
	} {
		c.log.First = 10
		c.log.Last = 20
		if got := UpTo(c.log); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestLimitReached(t *testing.T) {
	byBytes := withFloor(kv.Floor{Life: Unlimited, Bytes: 10_000, Messages: Unlimited})
	byCount := withFloor(kv.Floor{Life: Unlimited, Bytes: Unlimited, Messages: 100})
	const unknown = -1

	for _, c := range []struct {
		name string
		r    kv.Retention
		age  time.Duration
		log  kv.LogInfo
		want bool
	}{
		{"young", byAge, time.Minute, kv.LogInfo{Last: 9, Messages: 1}, false},
		{"old", byAge, time.Hour, kv.LogInfo{Last: 9, Messages: 1}, true},
		{"old, with every message", byAge, time.Hour, kv.LogInfo{Last: 9, Messages: 9}, false},
		{"never written", byAge, time.Hour, kv.LogInfo{}, false},
		{"emptied under a lower max age", byAge, time.Minute, kv.LogInfo{Last: 9}, true},
		{"a mirror, or restored", byAge, unknown, kv.LogInfo{Last: 9, Messages: 1}, true},
		{"only TTLs", byTTL, time.Hour, kv.LogInfo{Last: 9}, false},
		{"few bytes", byBytes, 0, kv.LogInfo{First: 2, Last: 900, Messages: 1, Bytes: 100}, false},
		{"half of the bytes", byBytes, 0, kv.LogInfo{First: 2, Last: 900, Messages: 50, Bytes: 5000}, true},
		{"never full", byBytes, 0, kv.LogInfo{First: 2, Last: 51, Messages: 50, Bytes: 5000, Largest: 2500}, false},
		{"perhaps full", byBytes, 0, kv.LogInfo{First: 2, Last: 51, Messages: 50, Bytes: 5000, Largest: 2501}, true},
		{"with its first message", byBytes, 0, kv.LogInfo{First: 1, Last: 900, Messages: 50, Bytes: 5000}, false},
		{"one message short", byCount, 0, kv.LogInfo{First: 2, Last: 900, Messages: 99}, false},
		{"full of messages", byCount, 0, kv.LogInfo{First: 2, Last: 101, Messages: 100}, true},
	} {
		c.log.ServerTime = time.Unix(1e9, 0)
		if c.age != unknown {
			c.log.Began = c.log.ServerTime.Add(-c.age)
		}
		c.log.Retention = c.r
		c.log.Retention.Complete = c.log.Messages == c.log.Last

		if got := LimitReached(c.log); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}

func withFloor(f kv.Floor) kv.Retention {
	r := bySize
	r.Floor = f
	return r
}

func TestARemovedLimitCountsOnceTheLogHasLostItsStart(t *testing.T) {
	hadMaxAge := kv.LogIdentity{AgeLimit: time.Hour.Nanoseconds()}
	hadSize := kv.LogIdentity{Floor: kv.Floor{Life: Unlimited, Bytes: 1 << 20, Messages: Unlimited}}
	hadTTLs := kv.LogIdentity{Floor: Of(byTTL).Floor()}
	for name, c := range map[string]struct {
		known kv.LogIdentity
		now   kv.Retention
		want  bool
	}{
		"a max age":          {hadMaxAge, kv.Retention{First: 2}, true},
		"a size limit":       {hadSize, kv.Retention{First: 2}, true},
		"nothing is gone":    {hadMaxAge, kv.Retention{First: 1}, false},
		"there was no limit": {kv.LogIdentity{}, kv.Retention{First: 2}, false},
		"only TTLs":          {hadTTLs, kv.Retention{First: 2}, false},
	} {
		if got := EvictedUnderRemovedLimit(c.known, c.now); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
	if p := Of(byTTL).OnceBounded(true); !p.HasKeptRows() {
		t.Error("a log that still allows TTLs has no kept rows after its max age was removed; want it to have them")
	}
}
