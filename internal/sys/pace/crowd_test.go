package pace_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/sys/pace"
)

// fleet simulates nodes that read the head in a loop, from a server that answers one request at a time.
type fleet struct {
	consumers, askers int
	markers           bool // the nodes receive each other's
	service, link     time.Duration
}

// run returns the readings a second, and their median time, in the second half of a minute. It also returns the markers a second.
func (f fleet) run() (rate int, median time.Duration, markers int) {
	const length = time.Minute
	start := time.Unix(0, 0)
	crowds, due := make([]pace.Crowd, f.askers), make([]time.Duration, f.askers)
	for i := range crowds {
		crowds[i].Answered(f.service+f.link, start)
	}
	var free time.Duration // when the server is
	var head uint64
	var markedAt time.Duration
	var times []time.Duration
	for now := time.Duration(0); now < length; now = slices.Min(due) {
		node := slices.Index(due, now)
		free = max(free, now) + f.service
		took, answered := free+f.link-now, start.Add(free+f.link)
		var wait time.Duration
		if crowds[node].Shares(answered) {
			wait = 100 * time.Millisecond
		}
		if f.markers && now-markedAt >= wait {
			head, markedAt = head+1, now
			for i := range crowds {
				if i != node {
					crowds[i].Marker(fmt.Sprint(node), answered)
				}
			}
		}
		crowds[node].Answered(took, answered)
		askers := crowds[node].Asked(pace.Reading{Took: took, Consumers: f.consumers, Head: head, Replicated: f.markers, SeesMarkers: true}, answered)
		due[node] = now + wait + took + pace.Jitter(pace.Syncs(askers))
		if now > length/2 {
			times = append(times, took)
		}
	}
	slices.Sort(times)
	return len(times) / int(length/2/time.Second), times[len(times)/2], int(head) / int(length/time.Second)
}

func TestANodeThatAsksAloneDoesNotPause(t *testing.T) {
	for _, markers := range []bool{false, true} {
		f := fleet{consumers: 1000, askers: 1, markers: markers, service: time.Millisecond, link: 9 * time.Millisecond}
		if rate, _, _ := f.run(); rate < 99 {
			t.Errorf("markers %v: %d readings a second, of 10 ms each", markers, rate)
		}
	}
}

func TestMarkersBoundTheSum(t *testing.T) {
	for askers, mostMarkers := range map[int]int{2: 200, 10: 200, 200: 30} {
		f := fleet{consumers: 1000, askers: askers, markers: true, service: 10 * time.Microsecond, link: time.Millisecond}
		if rate, _, markers := f.run(); markers > mostMarkers || rate < 50 || rate > 1000 {
			t.Errorf("%d nodes make %d readings a second, with %d markers", askers, rate, markers)
		}
	}
}

func TestSlowAnswersKeepTheServerResponsive(t *testing.T) {
	f := fleet{consumers: 200, askers: 200, service: 400 * time.Microsecond, link: 100 * time.Microsecond}
	rate, median, _ := f.run()
	if rest := f.service + f.link; median > 3*rest || rate < 500 {
		t.Errorf("%d readings a second take %v each, and %v at rest", rate, median, rest)
	}
}

func TestACrowdThatHasLeftIsForgotten(t *testing.T) {
	var c pace.Crowd
	now := time.Unix(0, 0)
	reading := pace.Reading{Took: time.Millisecond, Consumers: 1000, Head: 100, Replicated: true, SeesMarkers: true}
	c.Answered(time.Millisecond, now)
	for i := range 99 {
		c.Marker(fmt.Sprint(i), now)
	}
	if got := c.Asked(reading, now); got < 100 || !c.Shares(now) {
		t.Errorf("%d nodes ask, want 100 or more that share markers", got)
	}
	if c.Shares(now.Add(10 * time.Second)) {
		t.Error("a node waits for the markers of others ten seconds later")
	}
	if got := c.Asked(reading, now.Add(10*time.Second)); got != 1 {
		t.Errorf("%d nodes ask ten seconds later, want 1", got)
	}
}

func TestASlowServerSlowsOnlyANodeThatMayNotBeAlone(t *testing.T) {
	for name, c := range map[string]struct {
		sees    bool
		between uint64 // revisions between its markers
		slowed  bool
	}{
		"it sees no marker among the writes": {sees: true, between: 50},
		"it is scoped, and nobody writes":    {},
		"it is scoped, and others write":     {between: 50, slowed: true},
	} {
		var crowd pace.Crowd
		now, askers := time.Unix(0, 0), 0
		crowd.Answered(time.Millisecond, now)
		for i := range uint64(10) {
			askers = crowd.Asked(pace.Reading{Took: time.Second, Consumers: 1000, Head: (i + 1) * (c.between + 1), Replicated: true, SeesMarkers: c.sees}, now)
		}
		if (askers > 1) != c.slowed {
			t.Errorf("%s: %d nodes count as asking", name, askers)
		}
	}
}
