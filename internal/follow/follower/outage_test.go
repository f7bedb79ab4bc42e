package follower

import (
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestOutageWarnsAgainIfItLastsOrHasANewFault(t *testing.T) {
	var o outageLog
	var got []int64
	for second := range int64(1500) {
		err := kv.ErrWatchLost
		if second >= 100 && second%2 == 0 {
			err = kv.ErrBucketNotFound
		}
		if o.due(err, time.Unix(second, 0)) {
			got = append(got, second)
		}
	}
	if want := []int64{0, 30, 90, 100, 340, 820, 1420}; !slices.Equal(got, want) {
		t.Errorf("warnings at seconds %v, want %v", got, want)
	}
}
