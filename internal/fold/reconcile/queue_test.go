package reconcile

import (
	"errors"
	"fmt"
	"testing"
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
		Again(-time.Hour): leastAgain,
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
	q.List("a")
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
		q.List(fmt.Sprint(i))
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
