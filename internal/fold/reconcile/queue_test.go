package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func free(string) bool { return false }

func oneWorker() *Queue {
	return NewQueue(Limits{Workers: 1, FirstBackoff: time.Second, LongestBackoff: time.Minute})
}

func TestOnlyAPureRequestIsNoFailure(t *testing.T) {
	failure := errors.New("failed")
	for err, want := range map[error]time.Duration{
		nil:               0,
		failure:           0,
		Again(-time.Hour): time.Nanosecond,
		fmt.Errorf("renew: %w", Again(time.Hour)):         time.Hour,
		errors.Join(Again(time.Hour), Again(time.Minute)): time.Minute,
		errors.Join(Again(time.Hour), failure):            0,
		errors.Join(failure, Again(time.Hour)):            0,
	} {
		if got := requested(err); got != want {
			t.Errorf("%v asks for %v, want %v", err, got, want)
		}
	}
}

func TestAHugeRequestDoesNotOverflow(t *testing.T) {
	q := oneWorker()
	q.List("a", false)
	job, _ := q.Take(0, free)
	q.Finish(job, Outcome{Again: Never}, time.Hour)
	if next := q.Next(); next != Never-1 {
		t.Errorf("the next call is at %v", next)
	}
}

func TestRemovedKeysAreForgotten(t *testing.T) {
	q := oneWorker()
	q.Changed("a", Put|Removed, 0)
	q.Changed("b", Removed, 0)
	job, _ := q.Take(0, free)
	q.Finish(job, Outcome{Seen: Gone}, 0)
	if len(q.entries) != 0 {
		t.Errorf("the queue holds %v", q)
	}
}

func TestEndlessChangesLeaveEachLaneATenth(t *testing.T) {
	q := oneWorker()
	for i := range 1000 {
		q.List(fmt.Sprint(i), false)
	}
	var calls [laneCount]int
	for now := time.Duration(0); now < 1000*time.Second; now += time.Second {
		q.Changed("hot", Put, now)
		job, _ := q.Take(now, free)
		calls[q.entries[job.Key].lane]++
		q.Finish(job, Outcome{Failed: job.Key != "hot"}, now+time.Second)
	}
	if calls[laneChanged] < 790 || calls[laneFirstPass] < 80 || calls[laneRetry] < 80 {
		t.Errorf("calls by lane: %v", calls)
	}
}

func TestChangesDoNotUseUpTheBackoff(t *testing.T) {
	q := oneWorker()
	for now := time.Duration(0); now <= 10*time.Second; now += time.Second / 4 {
		q.Changed("a", Put, now)
		job, ok := q.Take(now, free)
		if !ok {
			t.Fatalf("the change at %v gets no call", now)
		}
		q.Finish(job, Outcome{Failed: true}, now)
	}
	if next := q.Next(); next != 15*time.Second { // after those at 1, 3 and 7 s
		t.Errorf("the next retry is at %v", next)
	}
}

func TestCallsWithoutAPauseAreSlowedDownAndShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group
		var calls, cleanups atomic.Int32
		var corrected atomic.Bool
		call := func(count *atomic.Int32) Result {
			count.Add(1)
			after := -time.Hour
			if corrected.Load() {
				after = time.Hour
			}
			return Call(func() error { return Again(after) }, error.Error)
		}
		go g.Run(t.Context(), Config{
			Limits: oneWorker().limits, Inbox: NewInbox(), Log: slog.New(slog.DiscardHandler), Current: context.Context.Err,
			List:    func(_ context.Context, q *Queue) error { q.List("a", false); return nil },
			Work:    func(context.Context, Job) Result { return call(&calls) },
			Cleanup: func(context.Context) Result { return call(&cleanups) },
		})
		time.Sleep(15 * time.Second)
		s, _ := g.Status()
		if max(calls.Load(), cleanups.Load()) > 10 || s.Failing != 1 || s.Sample[0].Error != spinning || s.Cleanup.Error != spinning {
			t.Errorf("%d calls, %d of AfterFirstPass, status %+v", calls.Load(), cleanups.Load(), s)
		}
		corrected.Store(true)
		time.Sleep(time.Minute)
		if s, _ := g.Status(); s.Failing != 0 || s.Cleanup.Attempts != 0 {
			t.Errorf("status %+v", s)
		}
	})
}

func TestRemovalsFollowTheRowsAndPrecedeASecondCallOfRecentOnes(t *testing.T) {
	q := oneWorker()
	q.List("old", false)
	q.List("recent", true)
	for _, key := range []string{"recent", "removed last", "removed first"} {
		q.ListRemoved(key)
	}

	var order []string
	for job, ok := q.Take(time.Second, free); ok; job, ok = q.Take(time.Second, free) {
		if !job.Needs(Gone) {
			t.Fatalf("key %q needs no call, want one", job.Key)
		}
		seen := Digest(7)
		if strings.HasPrefix(job.Key, "removed") {
			seen = Gone
		}
		order = append(order, strings.Fields(job.Key)[0])
		q.Finish(job, Outcome{Seen: seen}, time.Second)
	}
	slices.Sort(order[:2])
	want := []string{"old", "recent", "removed", "removed", "recent"}
	if !slices.Equal(order, want) || q.Untried() != 0 {
		t.Errorf("got the calls %q, and %d untried keys; want %q, and none", order, q.Untried(), want)
	}
}

func TestARowThatIsWrittenDuringTheFirstPassIsVisitedAfterItsDeletes(t *testing.T) {
	for written, want := range map[string][]string{
		"new":   {"first", "new", "old", "new"},
		"first": {"first", "first", "old", "first"},
	} {
		q := oneWorker()
		q.List("first", false)
		q.ListRemoved("old")
		var calls []string
		for now := time.Second; now < 20*time.Second; now += time.Second {
			j, ok := q.Take(now, free)
			if !ok {
				continue
			}
			if calls = append(calls, j.Key); len(calls) == 1 {
				q.Changed(written, Put, now)
			}
			var o Outcome
			if j.Key == "old" {
				o.Seen = Gone
			}
			q.Finish(j, o, now)
		}
		if !slices.Equal(calls, want) {
			t.Errorf("after a write of %q, got the calls %q, want %q", written, calls, want)
		}
	}
}
