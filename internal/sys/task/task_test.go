package task

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/pace"
)

func TestPauseAfterAnAttempt(t *testing.T) {
	failed := errors.New("failed")
	for name, c := range map[string]struct {
		nodes int
		next  Next
		err   error
		want  time.Duration
	}{
		"a small fleet":          {want: 10 * time.Second},
		"a large fleet":          {nodes: 1000, want: 1000 * time.Second},
		"a failure":              {err: failed, want: time.Second},
		"a skipped attempt":      {err: ErrSkipped, want: 10 * time.Second},
		"a denial":               {next: Next{Denied: true}, want: DeniedPause},
		"a denial that is shown": {next: Next{Denied: true}, err: failed, want: DeniedRetry},
		"a rest":                 {next: Next{Rest: time.Hour}, want: time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := Group{Fleet: pace.Fleet{Consumers: func() int { return c.nodes }}}
			defer g.Stop()
			attempts := make(chan time.Time)
			g.Add(Task{Every: Pace{10 * time.Second, time.Second}, Retry: Pace{Least: time.Second}, Do: func(context.Context) (Next, error) {
				attempts <- time.Now()
				return c.next, c.err
			}})
			first := <-attempts
			if got := (<-attempts).Sub(first); (got - c.want).Abs() > c.want/5 {
				t.Errorf("%s: paused for %v, want about %v", name, got, c.want)
			}
		})
	}
}

func TestSignalsDuringAnAttemptCauseOneMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group
		defer g.Stop()
		var attempts atomic.Int64
		g.Add(Task{Wake: []*Signal{&g.Changed}, Do: func(context.Context) (Next, error) {
			attempts.Add(1)
			time.Sleep(time.Minute)
			return Next{}, nil
		}})
		for range 10 {
			time.Sleep(time.Second)
			g.Changed.Notify()
		}
		time.Sleep(time.Hour)
		if n := attempts.Load(); n != 2 {
			t.Errorf("%d attempts, want 2", n)
		}
	})
}

func TestATaskThatHangsDoesNotKeepAnotherFromFinishing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group
		var finished atomic.Int64
		release := make(chan struct{})
		add := func(wait func(context.Context)) {
			g.Add(Task{Finish: func() { finished.Add(1) }, Do: func(ctx context.Context) (Next, error) {
				wait(ctx)
				return After(0), nil
			}})
			time.Sleep(time.Second)
		}
		want := func(n int64) {
			t.Helper()
			synctest.Wait()
			if got := finished.Load(); got != n {
				t.Errorf("%d tasks have finished, want %d", got, n)
			}
		}
		add(func(context.Context) { <-release })
		add(func(ctx context.Context) { <-ctx.Done() })
		go g.Stop()
		want(1)
		close(release)
		want(2)
		add(func(context.Context) { t.Error("an attempt after Stop") })
		want(3)
	})
}
