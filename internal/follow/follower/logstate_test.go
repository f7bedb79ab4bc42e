package follower

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// TestAReadingRaisesNoAgeLimit: a watch lags or is cut off, messages age out undelivered, and the age limit is raised. If the
// log's info is read before the next watch opens, the lower limit must still be remembered.
func TestAReadingRaisesNoAgeLimit(t *testing.T) {
	created := time.Unix(9, 0)
	info := func(created time.Time, limit time.Duration) kv.LogInfo {
		return kv.LogInfo{Created: created, Retention: kv.Retention{EvictsCurrentValues: true, AgeLimit: limit}}
	}
	var l logState
	opened, read := func(i kv.LogInfo) { l.opened(&reading{info: i}) }, func(i kv.LogInfo) { l.read(&reading{info: i}) }
	for _, step := range []struct {
		tell func(kv.LogInfo)
		i    kv.LogInfo
		want time.Duration
	}{
		{opened, info(created, 2*time.Hour), 2 * time.Hour},
		{read, info(created, 4*time.Hour), 2 * time.Hour},
		{read, info(created, time.Hour), time.Hour},
		{read, info(created.Add(1), time.Minute), time.Hour},
		{opened, info(created, 4*time.Hour), 4 * time.Hour},
		{read, info(created, 0), 0},
		{read, info(created, 4*time.Hour), 0},
	} {
		step.tell(step.i)
		if got := time.Duration(l.getIdentity().AgeLimit); got != step.want {
			t.Fatalf("after %v the limit is %v, not %v", step.i.Retention.AgeLimit, got, step.want)
		}
	}
}
