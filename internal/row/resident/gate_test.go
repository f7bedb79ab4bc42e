package resident

import (
	"testing"
	"time"
)

func TestASlowPartDelaysOnlyItsOwnReaders(t *testing.T) {
	for slow := range 2 {
		var gates [2]Gate
		quick, changed := 1-slow, false
		parts := []Part{{Gate: &gates[0]}, {Gate: &gates[1]}}
		parts[quick].Change = func() {
			changed = true
			if gates[slow].changes.Load()%2 == 0 {
				t.Error("a part is changed while the other's gate is open")
			}
		}
		parts[slow].Change = func() {
			seen := make(chan bool, 1)
			go func() {
				gates[quick].Pass()
				seen <- changed
			}()
			select {
			case ok := <-seen:
				if !ok {
					t.Error("a reader misses one part after the other has begun")
				}
			case <-time.After(time.Minute):
				t.Error("a reader waits for the other part")
			}
		}
		ChangeAll(parts)
	}
}
