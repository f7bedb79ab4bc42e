package rounds

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// settle advances the time, and lets the scheduler run.
func settle(d time.Duration) {
	time.Sleep(d) // virtual
	synctest.Wait()
}

// TestPauses: another node's lease is checked again after a quarter of its TTL, and a success resets the back-off.
func TestPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, kvtest.Limits{MaxAge: 8 * time.Hour})
		n.write("a")
		n.follow()
		guard, won, err := n.another("holder").round.Lease.TryAcquire(testkit.Within(t, 24*time.Hour), 5*time.Hour)
		if err != nil || !won {
			t.Fatal(won, err)
		}
		s := schedule(n, SchedulerOptions{})
		settle(time.Hour)
		for i, r := range s.results {
			if r.Ending != NotHeld {
				t.Fatalf("round %d ended %v", i, r.Ending)
			}
			if i == 0 {
				continue
			}
			if gap := s.rounds[i].Sub(s.rounds[i-1]); gap < ttl/4*9/10 || gap > ttl/4 {
				t.Errorf("the lease was looked at after %v", gap)
			}
		}
		if len(s.results) < 24 || s.sch.Status().Failures != 0 || s.sch.Status().Hint == "" { // it is a log that evicts
			t.Errorf("%d rounds, %+v", len(s.results), s.sch.Status())
		}
		_, err = guard.Abandon(testkit.Within(t, 24*time.Hour))
		testkit.Must(t, err)
		n.objects.set("put .tar")
		settle(20 * time.Minute)
		n.objects.set("")
		settle(time.Hour)
		if s.published() != 1 {
			t.Fatalf("%d published", s.published())
		}
		n.objects.set("put .tar")
		n.write("a")
		n.follow()
		s.mu.Lock()
		before := len(s.rounds)
		s.mu.Unlock()
		settle(90 * time.Minute) // the next one is due after two hours
		s.close()
		if len(s.rounds) < before+3 {
			t.Fatalf("%d rounds, %d before", len(s.rounds), before)
		}
		for i, want := range []time.Duration{firstRetry, 2 * firstRetry} {
			if gap := s.rounds[before+1+i].Sub(s.rounds[before+i]); gap < want*9/10 || gap > want {
				t.Errorf("failure %d after a success was followed by a pause of %v, not %v", i, gap, want)
			}
		}
	})
}

// TestStatusFollowsARound follows one round, read by another goroutine all the time.
func TestStatusFollowsARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, kvtest.Limits{})
		n.write("a")
		n.follow()
		n.export = func(ctx context.Context) error { time.Sleep(time.Minute); return nil }
		idle, err := NewScheduler(SchedulerOptions{Round: n.round})
		testkit.Must(t, err)
		if st := idle.Status(); st.Running || st.Hint != "" || !st.Looked.IsZero() || !st.Ended.IsZero() {
			t.Errorf("before Run: %+v", st)
		}
		s := schedule(n, SchedulerOptions{})
		stop := make(chan struct{})
		s.wg.Go(func() {
			for range time.Tick(time.Second) {
				select {
				case <-stop:
					return
				default:
					_ = s.sch.Status()
				}
			}
		})
		settle(30 * time.Second)
		began := time.Now()
		if st := s.sch.Status(); !st.Running || began.Sub(st.Began) > 30*time.Second || st.Looked.IsZero() || st.Outlook.HasNewest || !st.Ended.IsZero() || st.Hint != "" {
			t.Errorf("within the round: %+v", st)
		}
		settle(time.Minute)
		if st := s.sch.Status(); st.Running || st.Last.Ending != Published || st.Err != nil || st.Ended.Before(began) || st.Failures != 0 || !st.Outlook.HasNewest ||
			st.Next.Before(time.Now()) || st.Next != st.Outlook.Next || st.Hint != "" {
			t.Errorf("after the round: %+v", st)
		}
		close(stop)
		s.close()
		if st := s.sch.Status(); st.Last.Ending != Published || st.Running {
			t.Errorf("after Run: %+v", st)
		}
	})
}

// TestStatusHints: a hint is shown only while it applies.
func TestStatusHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, kvtest.Limits{MaxAge: 8 * time.Hour})
		n.write("a")
		n.follow()
		var down atomic.Bool
		down.Store(true)
		live := n.round.Live
		n.round.Live = func(ctx context.Context) (kv.LogInfo, error) {
			if down.Load() {
				return kv.LogInfo{}, hinted{errFault}
			}
			return live(ctx)
		}
		testkit.Must(t, n.objects.SwapPointer(testkit.Within(t, 24*time.Hour), "routes.manifest.json", []byte("{"), ""))
		n.objects.set("put .tar")
		s := schedule(n, SchedulerOptions{Most: 24 * time.Hour})
		wants := func(what string, check func(Status) bool, hints ...string) {
			t.Helper()
			st := s.sch.Status()
			if !check(st) || len(hints) == 0 && st.Hint != "" {
				t.Errorf("%s: %+v", what, st)
			}
			for _, h := range hints {
				if !strings.Contains(st.Hint, h) {
					t.Errorf("%s: the hint %q does not say %q", what, st.Hint, h)
				}
			}
		}
		settle(time.Minute)
		wants("no log", func(st Status) bool { return errors.Is(st.LookErr, errFault) && st.Looked.IsZero() && st.Next.IsZero() }, "can't be read: start the server")
		down.Store(false)
		settle(10 * time.Minute)
		wants("rounds fail", func(st Status) bool {
			return st.LookErr == nil && st.Failures > 1 && errors.Is(st.Err, errFault) && st.Last.Ending == Failed && st.AtRisk &&
				errors.Is(st.Outlook.Newest.Err, artifact.ErrInvalid) && st.Next.After(time.Now())
		}, "export rounds in a row failed here: ", errFault.Error(), "there is no artifact", "cannot read the pointer")
		n.objects.set("")
		settle(time.Hour)
		wants("all is well", func(st Status) bool { return st.Failures == 0 && st.Err == nil && !st.AtRisk && st.Outlook.HasNewest })
		down.Store(true)
		settle(10 * time.Minute)
		wants("no log any more", func(st Status) bool { return st.LookErr != nil && st.Outlook.HasNewest && !st.AtRisk }, "can't be read")
		down.Store(false)
		n.objects.set("put .tar")
		n.write("b")
		after(6*time.Hour, nil)
		wants("at risk", func(st Status) bool { return st.AtRisk && st.LookErr == nil },
			"too old to restore from at "+s.sch.Status().Outlook.ImpossibleAt.UTC().Format(time.RFC3339), "in a row failed")
		s.close()
	})
}

// hinted is an error with a hint.
type hinted struct{ error }

func (h hinted) Hint() string { return "start the server" }

func (h hinted) Unwrap() error { return h.error }

func TestFailedPruneIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		n := newNode(t, kvtest.Limits{})
		n.round.Logger = slog.New(slog.NewTextHandler(&log, nil))
		n.write("a")
		n.follow()
		n.objects.set("list ")
		s := schedule(n, SchedulerOptions{Most: time.Hour})
		settle(time.Minute)
		if st := s.sch.Status(); st.Last.Ending != Published || !errors.Is(st.PruneErr, errFault) || !strings.Contains(st.Hint, "not pruned") {
			t.Errorf("after a failed prune: %+v", st)
		}
		n.objects.set("")
		n.write("b")
		n.follow()
		settle(2 * time.Hour)
		s.close()
		if st := s.sch.Status(); st.PruneErr != nil || st.Hint != "" {
			t.Errorf("after the next prune: %+v", st)
		}
		if got := log.String(); strings.Count(got, "level=WARN") != 1 || !strings.Contains(got, "prune failed") {
			t.Errorf("the log is %q", got)
		}
	})
}
