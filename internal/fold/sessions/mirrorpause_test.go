package sessions

import (
	"testing"
	"time"
)

func TestThePauseAfterACheckOfAMirrorIsBounded(t *testing.T) {
	for took, want := range map[time.Duration]time.Duration{
		time.Second: 30 * time.Second, 3 * time.Second: time.Minute, time.Hour: 10 * time.Minute,
	} {
		if got := mirrorPause(took); got != want {
			t.Errorf("the pause after %v is %v, want %v", took, got, want)
		}
	}
}
