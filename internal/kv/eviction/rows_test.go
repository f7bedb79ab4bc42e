package eviction

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestEndedByTTL(t *testing.T) {
	byAge := kv.Retention{MaxAge: time.Hour}
	byBoth := kv.Retention{MaxAge: time.Hour, EvictsByLimit: true}

	for name, c := range map[string]struct {
		log      kv.Retention
		ttl, age time.Duration
		want     bool
	}{
		"no TTL":                         {log: byAge, age: 2 * time.Hour},
		"a TTL of never":                 {log: byAge, ttl: -1, age: 2 * time.Hour},
		"a short TTL, whatever the time": {log: byAge, ttl: time.Minute, want: true},
		"evicted by age before its TTL":  {log: byAge, ttl: 3 * time.Hour, age: 2 * time.Hour},
		"evicted by age, and then ended": {log: byAge, ttl: 3 * time.Hour, age: 3 * time.Hour, want: true},
		"evicted by size before its TTL": {log: byBoth, ttl: time.Minute, age: time.Second},
		"ended beside a size limit":      {log: byBoth, ttl: time.Minute, age: time.Minute - ttlSkew, want: true},
	} {
		if got := Of(c.log).EndedByTTL(c.ttl, c.age); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestOutran(t *testing.T) {
	byAge := kv.Retention{First: 10, MaxAge: time.Hour}
	bySize := kv.Retention{First: 10, EvictsByLimit: true}

	for name, c := range map[string]struct {
		log     kv.Retention
		applied uint64
		behind  time.Duration
		want    bool
	}{
		"the next revision is there": {log: byAge, applied: 9, behind: time.Second},
		"the next revision is gone":  {log: bySize, applied: 8, want: true},
		"long behind a max age":      {log: byAge, applied: 20, behind: time.Hour, want: true},
		"long behind a size limit":   {log: bySize, applied: 20, behind: time.Hour},
	} {
		if got := Of(c.log).Outran(c.applied, c.behind); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
