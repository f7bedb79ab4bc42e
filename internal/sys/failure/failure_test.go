package failure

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
		var s Board
		var out strings.Builder
		s.Log = slog.New(slog.NewTextHandler(&out, nil))
		want := func(after string, warnings, recoveries int) {
			t.Helper()
			if strings.Count(out.String(), "WARN") != warnings || strings.Count(out.String(), "INFO") != recoveries {
				t.Errorf("after %s, want %d warnings and %d recoveries:\n%s", after, warnings, recoveries, &out)
			}
			out.Reset()
		}
		for i := range 100 {
			s.Report(Permit, fmt.Errorf("full at %d bytes", i))
			s.Report(Permit, errors.New("denied"))
			time.Sleep(time.Minute)
		}
		s.Report(Permit, nil)
		want("two causes in turn", 2, 1)

		for range 100 {
			s.Report(Export, nil)
			s.Report(Export, errors.New("denied"))
		}
		want("failures and successes in turn", maxWarnings, maxWarnings)

		time.Sleep(logWindow)
		s.Report(Export, errors.New("denied"))
		want("a failure that lasts and was not logged", 1, 0)
	})
}

func TestTimeoutIsLoggedIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Board
		var out strings.Builder
		s.Log = slog.New(slog.NewTextHandler(&out, nil))
		for i, want := range []int{0, 0, 1, 1} {
			s.Report(Heartbeats, context.DeadlineExceeded)
			if got := strings.Count(out.String(), "WARN"); got != want {
				t.Errorf("%d warnings after failure %d, want %d", got, i+1, want)
			}
			time.Sleep(20 * time.Second)
		}
	})
}

func TestAPartFailsWhileAnySourceDoes(t *testing.T) {
	var g Board
	a, b, minor := g.Reporter(Heartbeats), g.Reporter(Heartbeats), g.Reporter(Heartbeats)
	minor.Rank = 1
	full, lost := errors.New("full"), errors.New("watch lost")
	for i, step := range []struct {
		do   func()
		want error
	}{
		{func() { a.Report(full) }, full},
		{func() { b.Report(nil) }, full},
		{func() { minor.Report(lost) }, full},
		{func() { b.Report(lost) }, lost},
		{func() { g.EndOutage(Heartbeats) }, full},
		{a.Close, nil},
		{func() { a.Report(full) }, nil},
	} {
		step.do()
		var got error
		for _, f := range g.All() {
			got = f.Err
		}
		if got != step.want {
			t.Errorf("step %d shows %v, want %v", i, got, step.want)
		}
	}
}
