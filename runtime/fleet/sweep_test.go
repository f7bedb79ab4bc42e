package fleet

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// pod is a node with the fastest heartbeats.
var pod = nodeConfig{forgetAfter: time.Second}

// enter writes an entry as if a process had, under its second key if second is true.
func (w *world) enter(e entry, second bool) error {
	if e.Instance == "" {
		e.Instance = rand.Text()
	}
	key := e.Name
	if second {
		key = e.secondKey()
	}
	value, err := json.Marshal(e)
	testkit.Must(w.t, err)
	_, err = w.roster.Put(w.ctx, key, value, kv.PutOptions{})
	return err
}

// listed returns the names in the roster, in order.
func (w *world) listed() (names []string) {
	w.t.Helper()
	entries, _, err := w.roster.read(w.ctx)
	testkit.Must(w.t, err)
	for _, e := range entries {
		names = append(names, e.Name)
	}
	slices.Sort(names)
	return names
}

func TestAKilledPodIsForgottenWithoutAWait(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("killed", pod).kill(t)
		w.node("a", pod)
		testkit.Eventually(t, "the pod is forgotten", func() bool { return slices.Equal(w.listed(), []string{"a"}) })
		w.expectOf(w.WaitAll, nil, "1 applied")
	})
}

// sweepAt runs sweeps as a node that has reached the roster for some time, with the server's clock an hour ahead.
func (w *world) sweepAt(reachable time.Duration, sweeps int) {
	w.t.Helper()
	n := &node{responder: &responder{}, js: w.js, origin: w.origin, roster: w.roster}
	for range sweeps {
		info, err := n.findRoster(w.ctx)
		testkit.Must(w.t, err)
		info.TimeStamp = info.TimeStamp.Add(time.Hour)
		n.swept.since, n.swept.due = time.Now().Add(-reachable), time.Now().Add(time.Hour)
		_, err = n.sweep(w.ctx, info, time.Hour)
		testkit.Must(w.t, err)
	}
}

func TestASweepRemovesOnlyExpiredEntries(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("answers", nodeConfig{forgetAfter: time.Minute})
		for _, e := range []entry{
			{Name: "host"}, {Name: "expired", ForgetAfter: time.Minute}, {Name: "patient", ForgetAfter: 2 * time.Hour},
			{Name: "slow", ForgetAfter: time.Minute, Every: 20 * time.Minute},
		} {
			testkit.Must(t, w.enter(e, false))
		}
		w.sweepAt(30*time.Second, 1)
		if got := w.listed(); len(got) != 5 {
			t.Errorf("soon after an outage, the roster has %v", got)
		}
		testkit.Must(t, w.enter(entry{Name: "host"}, true))
		testkit.Must(t, w.enter(entry{Name: "sole"}, true))
		w.sweepAt(time.Hour, 1)
		if got, want := fmt.Sprint(w.listed()), "[answers host patient slow sole]"; got != want {
			t.Errorf("the roster has %s, want %s", got, want)
		}
	})
}

func TestSweepsGetPastEntriesThatStay(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		testkit.Must(t, w.Create(w.ctx))
		for batch, after := range []time.Duration{0, 2 * time.Hour, time.Minute, time.Minute, time.Minute} {
			for i := range sweepBatch {
				testkit.Must(t, w.enter(entry{Name: fmt.Sprint(batch, "-", i), ForgetAfter: after}, false))
			}
		}
		sent := w.nc.Stats().OutMsgs
		w.sweepAt(time.Hour, 1)
		if n := w.nc.Stats().OutMsgs - sent; n >= 2*sweepBatch {
			t.Errorf("a sweep that removes nothing has sent %d requests", n)
		}
		w.sweepAt(time.Hour, 3)
		if got := w.listed(); len(got) != 2*sweepBatch {
			t.Errorf("the roster has %v", got)
		}
	})
}

func TestAReconnectOrAFreezeIsABreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sweeper
		for i, step := range []struct {
			pause      time.Duration
			reconnects uint64
			want       time.Duration
		}{{0, 0, 0}, {12, 0, 12}, {12, 0, 24}, {10, 1, 0}, {10, 1, 10}, {30, 1, 0}} {
			time.Sleep(step.pause * time.Second)
			s.reached(step.reconnects, minHeartbeat)
			if got := time.Since(s.since); got != step.want*time.Second {
				t.Errorf("step %d: reachable for %v, want %d s", i, got, step.want)
			}
		}
	})
}

func TestAFullRosterGetsWell(t *testing.T) {
	for _, user := range []string{"admin", "limited"} { // the first enlarges it, and the second sweeps it
		t.Run(user, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				w := worldWithout(t, "$JS.API.STREAM.UPDATE.>")
				testkit.Must(t, w.Create(w.ctx))
				e := entry{ForgetAfter: time.Second, Every: time.Second / 4}
				for _, size := range []int{7000, 0} {
					e.Version = strings.Repeat("v", size)
					var err error
					for err == nil {
						e.Name = rand.Text()
						err = w.enter(e, false)
					}
					if !isFull(err) {
						t.Fatal(err)
					}
				}
				if _, info, err := w.roster.read(w.ctx); err != nil || !w.roster.mayBeFull(info) {
					t.Errorf("a wait would give unlisted nodes no time: %+v, %v", info, err)
				}
				n := w.start(strings.Repeat("a", 100), nodeConfig{js: w.connectAs(user), forgetAfter: time.Second})
				testkit.Eventually(t, "the node has joined", func() bool { return n.Status().Fleet.Error == "" })
				if log := n.log.String(); strings.Contains(log, "the roster is full") != (user == "limited") {
					t.Errorf("log:\n%s", log)
				}
			})
		})
	}
}
