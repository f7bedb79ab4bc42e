package dst

import (
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

var (
	replayLine = flag.String("replay", "", "play only this schedule of TestSchedules")
	every      = flag.Int("every", thinnest, "play one in so many of TestSchedules' schedules with faults")
	deep       = flag.Bool("deep", false, "play every combination of TestSchedules: more than two million")
)

// stories returns all stories.
func stories() []*story {
	return slices.Concat(slipstreamStories, ownStories, scopeStories, expiryStories)
}

// thinnest is the sample that still meets every kind of fault, and each store fault at a first commit. It is a prime, so that it
// does not fall in step with the kinds of faults, which take turns.
const thinnest = 19

// maxRuns is how often a schedule may have to start its fold.
const maxRuns = 20

// play runs the schedule to its end in a bubble, and returns its world with the counts.
func (o *origin) play(t *testing.T, s schedule, p plant) (w *world, err error) {
	synctest.Test(t, func(t *testing.T) {
		if w, err = o.world(t, s); err != nil {
			return
		}
		w.plant = p
		err = w.play()
	})
	return w, err
}

func (w *world) play() error {
	w.measured = true
	if w.story.during != nil {
		w.story.during(w)
	}
	w.strike()
	for range maxRuns {
		rested, err := w.runOnce()
		switch {
		case w.broken != nil:
			return w.broken
		case rested && err == nil && w.plain() && w.withoutRoutineAudits(w.plans) != w.withoutRoutineAudits(strings.Split(w.story.plans, ", ")):
			return fmt.Errorf("repairs were %q, want %q", w.plans, w.story.plans)
		case rested && err == nil && w.plain() && w.pending != w.story.pending:
			return fmt.Errorf("without a fault it ends with pending audit %v, want %v", w.pending, w.story.pending)
		case rested && err == nil:
			return w.checkExports()
		case rested:
			return err
		case w.mayEnd(err):
		case w.tornFirstNode(err):
			return w.checkExports()
		case w.mayStop() && failsClosed(err):
			w.tally.stopped++
			return w.checkExports()
		default:
			return fmt.Errorf("run %d ended: %w", w.tally.runs, err)
		}
	}
	return fmt.Errorf("still not idle after %d runs", maxRuns)
}

// withoutRoutineAudits joins plans, with audits in a row as one: a routine audit comes at a random time.
func (w *world) withoutRoutineAudits(plans []string) string {
	if w.story.tables != 0 {
		plans = slices.DeleteFunc(slices.Clone(plans), func(p string) bool { return p == "audit: list" || p == "audit: unproven" })
	}
	return strings.Join(slices.CompactFunc(slices.Clone(plans), func(a, b string) bool { return a == b && a == "audit: list" }), ", ")
}

// plain reports whether the schedule adds no faults to the story.
func (w *world) plain() bool { return len(w.faults) == 0 && w.atLog == nil }

// mayEnd reports whether a run may end with err and be followed by another.
func (w *world) mayEnd(err error) bool {
	var failStop *runtime.FailStopError
	var late *runtime.ShutdownError
	switch {
	case err == nil:
		return w.has(shutdown) || w.story.quits
	case errors.Is(err, errCrash):
		return w.has(crashes...)
	case errors.As(err, &failStop):
		w.tally.failStops++
		return w.has(stuck)
	case errors.As(err, &late):
		// A routine audit comes at a random time, so its commits can begin to fail just before an idle fold is closed.
		return w.has(stuck) && late.Pending == 0
	}
	return errors.Is(err, errDisk) && len(w.faults) > 0 // while it started
}

// failsClosed reports whether a fold that was lied to stopped because it could not be sure.
func failsClosed(err error) bool {
	for _, refusal := range []error{kv.ErrLogRewound, kv.ErrLogReplaced, kv.ErrCursorExpired, runtime.ErrRepairRefused} {
		if errors.Is(err, refusal) {
			return true
		}
	}
	return false
}

// replayHint returns the command that replays a schedule.
func replayHint(s schedule) string {
	return fmt.Sprintf("go test ./internal/proof/dst -run '^TestSchedules$' -args -replay '%v'", s)
}

// TestSchedules runs each story with each fault. All must converge.
func TestSchedules(t *testing.T) {
	dir := scratch(t)
	if *replayLine != "" {
		replay(t, dir)
		return
	}
	testkit.Long(t)
	counted.begin()
	t.Run("stories", func(t *testing.T) {
		for _, st := range stories() {
			for _, u := range units(st, *deep) {
				t.Run(fmt.Sprintf("%s/%v", st.id(), u), func(t *testing.T) {
					t.Parallel()
					u.playAll(t, dir)
				})
			}
		}
	})
	counted.check(t)
}

// playAll plays a unit's schedules, and stops after a few failures.
func (u unit) playAll(t *testing.T, dir string) {
	o := begin(t, dir, u.story)
	w, err := o.play(t, u.schedule, plant{})
	if !counted.add(t, w, err) {
		return
	}
	n := int(crc32.ChecksumIEEE([]byte(t.Name()))) % *every // so that units begin at different ones
	wrong := 0
	for s := range u.faulty(w) {
		if n++; n%*every != 0 {
			continue
		}
		w, err := o.play(t, s, plant{})
		if !counted.add(t, w, err) {
			if wrong++; wrong == 5 {
				return
			}
		}
	}
}

// counter adds up what the schedules of each story had.
type counter struct {
	mu    sync.Mutex
	n     map[string]*counts
	began bool
	// atFirstCommit has the kinds of store faults that were played alone at a story's first commit.
	atFirstCommit map[string]bool
}

type counts struct {
	tally
	schedules, wrong, faulty, hit int
	lies                          map[string]*lieCounts
}

var counted counter

func (c *counter) begin() {
	c.n, c.began, c.atFirstCommit = map[string]*counts{}, true, map[string]bool{}
}

// add counts a schedule, and reports whether it was right.
func (c *counter) add(t *testing.T, w *world, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.n[w.story.id()]
	if n == nil {
		n = &counts{tally: newTally(), lies: map[string]*lieCounts{}}
		c.n[w.story.id()] = n
	}
	n.schedules++
	n.runs += w.tally.runs
	n.failStops += w.tally.failStops
	n.exports += w.tally.exports
	n.pending += w.tally.pending
	n.stopped += w.tally.stopped
	for plan, times := range w.tally.plans {
		n.plans[plan] += times
	}
	for kind, times := range w.tally.hits {
		n.hits[kind] += times
	}
	if w.bent && w.story.tables == 0 { // the others have stricter checks, and would dilute the bounds
		n.lie(w.atLog.kind, &w.tally)
	}
	if faults := w.schedule.faults; len(faults) == 1 && faults[0].at == 1 && w.atLog == nil {
		c.atFirstCommit[faults[0].kind] = true
	}
	if !w.plain() {
		n.faulty++
		if w.tally.fired > 0 {
			n.hit++
		}
	}
	if err != nil {
		n.wrong++
		t.Errorf("%v: %v\nreplay: %s", w.schedule, err, replayHint(w.schedule))
	}
	return err == nil
}

// total returns how many schedules were played, and how many failed.
func (c *counter) total() (schedules, wrong int) {
	for _, n := range c.n {
		schedules += n.schedules
		wrong += n.wrong
	}
	return schedules, wrong
}

// check fails a story that did not reach the case it exists for.
func (c *counter) check(t *testing.T) {
	hits := map[string]int{}
	for _, st := range stories() {
		n := c.n[st.id()]
		if n == nil {
			t.Errorf("%s: no schedule was played", st.name)
			continue
		}
		for kind, times := range n.hits {
			hits[kind] += times
		}
		for _, err := range n.vacuous(st) {
			t.Errorf("%s: %v", st.name, err)
		}
	}
	if *every <= thinnest {
		for _, kind := range slices.Concat(storeFaultKinds, logFaultKinds) {
			if hits[kind] == 0 {
				t.Errorf("no schedule met the fault %q", kind)
			}
		}
		for _, kind := range storeFaultKinds {
			if !c.atFirstCommit[kind] {
				t.Errorf("no schedule had the fault %q at its first commit", kind)
			}
		}
		for kind, l := range c.lies() {
			if err := l.check(kind); err != nil {
				t.Error(err)
			}
		}
	}
}

// vacuous returns an error for each case that a story declares and no schedule reached.
func (n *counts) vacuous(st *story) (problems []error) {
	missing := func(what string) { problems = append(problems, fmt.Errorf("no schedule had %s", what)) }
	for plan := range strings.SplitSeq(st.plans, ", ") {
		if plan != "" && n.plans[plan] == 0 {
			missing("the repair " + plan)
		}
	}
	if *every > thinnest {
		return problems
	}
	if n.failStops == 0 {
		missing("a fail-stop")
	}
	if n.runs <= n.schedules {
		missing("a second run")
	}
	if n.exports == 0 {
		missing("an export")
	}
	if n.hit < n.faulty/2 {
		problems = append(problems, fmt.Errorf("of %d schedules with faults only %d met one", n.faulty, n.hit))
	}
	return problems
}
