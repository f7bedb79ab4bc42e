package eviction

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestOnlyResetLowersARisk(t *testing.T) {
	byAge := func(d time.Duration) kv.Retention {
		return kv.Retention{EvictsCurrentValues: true, MaxAge: d, AgeLimit: d}
	}
	var k Risk
	for i, step := range []struct {
		read     func(kv.Retention)
		r        kv.Retention
		possible bool
		limit    time.Duration
		young    bool // a message of ten minutes ago
	}{
		{k.Reset, byAge(time.Hour), true, time.Hour, true},
		{k.Note, byAge(time.Minute), true, time.Minute, false},
		{k.Note, byAge(time.Hour), true, time.Minute, false},
		{k.Note, kv.Retention{}, true, 0, false},
		{k.Reset, kv.Retention{}, false, 0, false},
		{k.Note, byAge(time.Hour), true, 0, false},
		{k.Reset, byAgeAndTTL, true, time.Second, false},
		{k.Reset, kv.Retention{EvictsCurrentValues: true, EvictsByLimit: true, MaxAge: time.Hour}, true, 0, false},
	} {
		step.read(step.r)
		young := k.TooYoung(1, 1+(10*time.Minute).Nanoseconds())
		if k.Possible() != step.possible || k.Floor().Life != step.limit || young != step.young {
			t.Errorf("step %d: possible %t, life %v, too young %t", i, k.Possible(), k.Floor().Life, young)
		}
	}
}
