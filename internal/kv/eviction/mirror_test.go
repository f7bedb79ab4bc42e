package eviction

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// gapInSizedLog returns a gap of a minute after revision 100, and a log with room for ten of its largest messages.
func gapInSizedLog() (Gap, kv.LogInfo) {
	now := time.Unix(1000, 0)
	floor := kv.Floor{Life: Unlimited, Bytes: 10_000, Messages: Unlimited}

	gap := Gap{After: 100, WrittenAt: now.Add(-time.Minute).UnixNano(), Floor: floor}
	return gap, kv.LogInfo{
		First: 50, Last: 200, Messages: 60, Bytes: 600, Largest: 1000, ServerTime: now,
		Retention: kv.Retention{EvictsCurrentValues: true, EvictsByLimit: true, Floor: floor},
	}
}

func TestWhenAMirrorMayHideAnEviction(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*kv.LogInfo)
		age    time.Duration
		want   bool
	}{
		"an old watermark":        {func(*kv.LogInfo) {}, InContact + 1, true},
		"a recent watermark":      {func(*kv.LogInfo) {}, InContact, false},
		"a lag":                   {func(m *kv.LogInfo) { m.Lag = 1 }, 0, true},
		"cut off":                 {func(m *kv.LogInfo) { m.Connected = false }, 0, true},
		"too few writes":          {func(m *kv.LogInfo) { m.Last = 103 }, time.Minute, false},
		"more writes on the way":  {func(m *kv.LogInfo) { m.Last, m.Lag = 103, 50 }, time.Minute, true},
		"nothing after a cut":     {func(m *kv.LogInfo) { m.Last, m.Connected = 100, false }, time.Minute, false},
		"no mirror":               {func(m *kv.LogInfo) { m.Mirror = false }, time.Minute, false},
		"a mirror without limits": {func(m *kv.LogInfo) { m.Retention = kv.Retention{} }, time.Minute, false},
	} {
		gap, mirror := gapInSizedLog()
		gap.WrittenAt = mirror.ServerTime.Add(-c.age).UnixNano()
		mirror.Mirror = true
		mirror.Connected = true
		c.change(&mirror)

		if got := gap.MirrorMayHide(mirror); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestWhatAMirrorsOriginHasKept(t *testing.T) {
	for name, c := range map[string]struct {
		first, last, messages uint64
		want, suggested       bool
	}{
		"the gap's first message": {101, 200, 60, true, true},
		"a few overwrites":        {103, 104, 2, true, false},
		"a flood":                 {141, 200, 60, false, false},
	} {
		gap, log := gapInSizedLog()
		gap.Floor.Life = time.Second // the gap is older, which must not count
		log.Retention.Floor.Life = time.Second
		log.First, log.Last, log.Messages = c.first, c.last, c.messages

		if got := gap.JudgeOrigin(log) != MayBeEvicted; got != c.want {
			t.Errorf("%s: the origin excuses the gap: %t, want %t", name, got, c.want)
		}
		if got := gap.MirrorSuggestsKept(log); got != c.suggested {
			t.Errorf("%s: MirrorSuggestsKept returns %t, want %t", name, got, c.suggested)
		}
	}
}
