package sidestate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLogHasABound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s State
		var out strings.Builder
		log := slog.New(slog.NewTextHandler(&out, nil))
		want := func(after string, warnings, recoveries int) {
			t.Helper()
			if strings.Count(out.String(), "WARN") != warnings || strings.Count(out.String(), "INFO") != recoveries {
				t.Errorf("after %s, want %d warnings and %d recoveries:\n%s", after, warnings, recoveries, &out)
			}
			out.Reset()
		}
		for i := range 100 {
			s.Failed(log, Permit, fmt.Errorf("full at %d bytes", i), "hint")
			s.Failed(log, Permit, errors.New("denied"), "hint")
			time.Sleep(time.Minute)
		}
		s.Succeeded(log, Permit)
		want("two causes in turn", 2, 1)

		for range 100 {
			s.Succeeded(log, Export)
			s.Failed(log, Export, errors.New("denied"), "hint")
		}
		want("failures and successes in turn", maxWarnings, maxWarnings)

		time.Sleep(logWindow)
		s.Failed(log, Export, errors.New("denied"), "hint")
		want("a failure that lasts and was not logged", 1, 0)
	})
}

func TestOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s State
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
			s.SawArtifact(time.Time{}, look.revision, look.due)
			time.Sleep(time.Hour)
			if a, _ := s.Artifact(); a.Overdue(0) != look.overdue || a.Overdue(1<<40) {
				t.Errorf("%s: overdue is %v, and for a huge store %v", look.what, a.Overdue(0), a.Overdue(1<<40))
			}
		}
	})
}

func TestTimeoutIsLoggedIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s State
		var out strings.Builder
		for i, want := range []int{0, 0, 1, 1} {
			s.Failed(slog.New(slog.NewTextHandler(&out, nil)), Heartbeats, context.DeadlineExceeded, "hint")
			if got := strings.Count(out.String(), "WARN"); got != want {
				t.Errorf("%d warnings after failure %d, want %d", got, i+1, want)
			}
			time.Sleep(20 * time.Second)
		}
	})
}
