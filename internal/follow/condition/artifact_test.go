package condition

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Artifacts
		for _, look := range []struct {
			what         string
			revision     uint64
			due, overdue bool
		}{
			{"none yet", 0, true, false},
			{"still none", 0, true, true},
			{"published", 5, false, false},
			{"an idle bucket", 5, false, false},
			{"its first write", 5, true, false},
			{"a peer has exported, and the next is due", 6, true, false},
			{"nobody has exported", 6, true, true},
		} {
			s.Saw(time.Time{}, look.revision, look.due)
			time.Sleep(time.Hour)
			if a, _ := s.Newest(); a.Overdue(0) != look.overdue || a.Overdue(1<<40) {
				t.Errorf("%s: overdue is %v, and for a huge store %v", look.what, a.Overdue(0), a.Overdue(1<<40))
			}
		}
	})
}
