package eviction

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestCanResumePastOverwrittenValues(t *testing.T) {
	written := time.Unix(1000, 0)
	for name, c := range map[string]struct {
		change func(*kv.OpenRequest, *kv.LogInfo)
		want   bool
	}{
		"half of the max age": {func(*kv.OpenRequest, *kv.LogInfo) {}, true},
		"older": {func(_ *kv.OpenRequest, l *kv.LogInfo) {
			l.ServerTime = l.ServerTime.Add(1)
		}, false},
		"older, without a gap": {func(_ *kv.OpenRequest, l *kv.LogInfo) {
			l.ServerTime, l.First = written.Add(time.Hour), 8
		}, true},
		"a max age that was raised": {func(r *kv.OpenRequest, _ *kv.LogInfo) { r.Known.AgeLimit /= 2 }, false},
		"a size limit or TTLs":      {func(_ *kv.OpenRequest, l *kv.LogInfo) { l.Retention.AgeLimit = 0 }, false},
		"no eviction":               {func(_ *kv.OpenRequest, l *kv.LogInfo) { l.Retention = kv.Retention{} }, false},
		"no server time":            {func(_ *kv.OpenRequest, l *kv.LogInfo) { l.ServerTime = time.Time{} }, false},
		"no time of the cursor":     {func(r *kv.OpenRequest, _ *kv.LogInfo) { r.After.WrittenAt = 0 }, false},
		"only a sample's time": {func(r *kv.OpenRequest, _ *kv.LogInfo) {
			r.After.WrittenAt = 0
			r.Known.Samples = []kv.Sample{{Revision: 6, UnixNano: written.UnixNano()}}
		}, true},
	} {
		req := kv.OpenRequest{After: kv.CursorAt(7), Known: kv.LogIdentity{AgeLimit: time.Hour.Nanoseconds()}}
		req.After.WrittenAt = uint64(written.UnixMilli())
		log := kv.LogInfo{First: 9, Last: 9, ServerTime: written.Add(30 * time.Minute)}
		log.Retention = kv.Retention{EvictsCurrentValues: true, MaxAge: time.Hour, AgeLimit: time.Hour}
		c.change(&req, &log)

		if got := CanResume(req, log); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
		wantFirst := uint64(9)
		if c.want {
			wantFirst = 8
		}
		if got := BoundsAfter(req.After, req.Known, log).First; got != wantFirst {
			t.Errorf("%s: the bounds begin at %d, want %d", name, got, wantFirst)
		}
	}
}

// Raising a limit does not bring back what the lower one has evicted.
func TestLoweredKeepsTheStrictestLimits(t *testing.T) {
	strict := kv.Floor{Life: time.Minute, Bytes: 100, Messages: 10, Largest: 50}
	loose := kv.Floor{Life: time.Hour, Bytes: 1000, Messages: Unlimited, Largest: 5}
	byAge := func(d time.Duration) kv.Retention {
		return kv.Retention{EvictsCurrentValues: true, MaxAge: d, AgeLimit: d}
	}

	for name, c := range map[string]struct {
		opened, later kv.Retention
		floor         kv.Floor
		ageLimit      time.Duration
	}{
		"raised":            {withFloor(strict), withFloor(loose), strict, 0},
		"lowered":           {withFloor(loose), withFloor(strict), strict, 0},
		"removed":           {withFloor(strict), kv.Retention{}, kv.Floor{}, 0},
		"a raised max age":  {byAge(time.Minute), byAge(time.Hour), kv.Floor{}, time.Minute},
		"a lowered max age": {byAge(time.Hour), byAge(time.Minute), kv.Floor{}, time.Minute},
		"a new size limit": {
			byAge(time.Minute), withFloor(loose),
			kv.Floor{Life: time.Minute, Bytes: 1000, Messages: Unlimited, Largest: 5}, 0,
		},
	} {
		got := Lowered(Noted(kv.LogIdentity{}, c.opened), c.later)
		if got.Floor != c.floor || time.Duration(got.AgeLimit) != c.ageLimit {
			t.Errorf("%s: got %+v and a max age of %v, want %+v and %v",
				name, got.Floor, time.Duration(got.AgeLimit), c.floor, c.ageLimit)
		}
	}
}
