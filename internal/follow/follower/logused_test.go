package follower

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestLogUsedNeedsARecentReading(t *testing.T) {
	for age, want := range map[time.Duration]float64{0: 0.9, time.Hour: 0} {
		f := new(Follower)
		f.log.setLatest(&reading{info: kv.LogInfo{Used: 0.9}, at: time.Now().Add(-age)})
		if got := f.LogUsed(); got != want {
			t.Errorf("%v after the reading: got %v, want %v", age, got, want)
		}
	}
}
