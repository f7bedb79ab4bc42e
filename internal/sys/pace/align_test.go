package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAlignEndsAtThePreviousStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // its clock starts at a whole second
		const ms = time.Millisecond
		<-time.After(30 * ms)
		for wait, want := range map[time.Duration]time.Duration{469 * ms: 220 * ms, 470 * ms: 470 * ms, 700 * ms: 470 * ms} {
			if got := Align(wait, 250*ms); got != want {
				t.Errorf("Align(%v) = %v, want %v", wait, got, want)
			}
		}
	})
}
