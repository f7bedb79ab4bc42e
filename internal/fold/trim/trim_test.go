package trim

import (
	"testing"
	"time"
)

func TestMarkersLeaveABucketThatEvicts(t *testing.T) {
	for _, c := range []struct {
		used float64
		age  time.Duration
		want bool
	}{
		{0, 23 * time.Hour, false},
		{0, 25 * time.Hour, true},
		{0.8, time.Hour, false},
		{0.95, time.Minute, true},
	} {
		if got := Due(Bucket{Evicts: true, Used: c.used}, c.age, 1000); got != c.want {
			t.Errorf("%v of the bucket used, a marker of age %v: due is %t", c.used, c.age, got)
		}
	}
}
