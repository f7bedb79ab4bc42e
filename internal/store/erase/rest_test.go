package erase

import (
	"math"
	"testing"
	"time"
)

func TestTheRestAfterAPassIsBounded(t *testing.T) {
	for worked, want := range map[time.Duration][classes]time.Duration{
		0:               {Urgent: 2 * time.Second, Routine: time.Minute},
		6 * time.Second: {Urgent: time.Minute, Routine: 10 * time.Minute},
		time.Hour:       {Urgent: 10 * time.Minute, Routine: time.Hour},
		math.MaxInt64:   {Urgent: 10 * time.Minute, Routine: time.Hour},
	} {
		for c := range classes {
			if got := c.rest(worked); got != want[c] {
				t.Errorf("class %d rests for %v after %v, want %v", c, got, worked, want[c])
			}
		}
	}
}
