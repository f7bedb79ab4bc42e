package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTheFleetDoesNotShrinkDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f Fleet
		f.Saw(1000)
		f.Saw(3)
		during := f.Nodes()
		time.Sleep(countLasts)
		f.Saw(3)
		if later := f.Nodes(); during != 1000 || later != 3 {
			t.Errorf("the fleet has %d nodes and later %d, want 1000 and 3", during, later)
		}
	})
}
