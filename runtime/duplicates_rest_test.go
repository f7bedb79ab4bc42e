package runtime_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// A search rests for 60 µs for each entry. The rest must be longer than the delay of a second to show.
func TestSearchesForDuplicatesRestInALargeIndex(t *testing.T) {
	const rows, rest = 25_000, 1500 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		u := newUniqueItems(t)
		for i := range rows {
			u.put(fmt.Sprint(i), fmt.Sprint(i))
		}
		u.start()
		var searches []time.Time
		synctest.Wait()
		for i, seen := 0, u.scans.n.Load(); i < 100 && len(searches) < 2; i++ {
			u.put("changing", fmt.Sprint("value", i))
			time.Sleep(100 * time.Millisecond)
			synctest.Wait()
			if n := u.scans.n.Load(); n != seen {
				seen, searches = n, append(searches, time.Now())
			}
		}
		if len(searches) < 2 || searches[1].Sub(searches[0]) < rest {
			t.Errorf("searches at %v, want two that are %v apart", searches, rest)
		}
	})
}
