//go:build unix

package drill

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestIncidentsWithRecover plays the incidents of [TestIncidents], also with crashes, cuts and a server that loses its
// disks. The operator runs fold recover on a random node and does what it says. Some runs are killed.
//
// Whenever the command exits with 0, the bucket and the running nodes must equal the model. If it refuses, nothing may
// be destroyed. In the common incidents it must not need --force.
//
// INCIDENTS=200 runs that many seeds. They mostly wait, so add -parallel 24. The log ends with a summary.
func TestIncidentsWithRecover(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	total := &tally{counts: map[string]int{}}
	t.Cleanup(func() { t.Log(total) })

	for seed := range incidentSeeds(t, 5) {
		r := rand.New(rand.NewPCG(seed, 0))
		setting, p := recoverPlot(r, seed)
		t.Run(fmt.Sprintf("%s/%d", setting, seed), func(t *testing.T) {
			t.Parallel()
			in := p.begin(t)
			in.play(r, p)

			o := &operator{incident: in, r: r, plot: p, total: total}
			if o.recoverFleet(p.second != "") && p.second != "" && !t.Failed() {
				in.playAgain(r, p)
				o.recoverFleet(false)
			}
		})
	}
}

// recoverPlot returns the plot of a seed, and a name for its setting. The settings take turns.
func recoverPlot(r *rand.Rand, seed uint64) (setting string, p plot) {
	common := []plot{
		{kind: recreated, hasNewNodes: true},
		{kind: wiped, hasNewNodes: true, limit: maxAge},
		{kind: recreated, hasNewNodes: true, limit: maxAge},
		{kind: wiped},
		{kind: recreated},
		{kind: wiped, hasNewNodes: true},
		{kind: recreated, limit: maxAge},
		{kind: wiped, limit: maxAge},
	}

	const turns = 5
	turn, lap := seed%turns, seed/turns
	switch {
	case turn < 2:
		setting = "common"
		p = common[(2*lap+turn)%uint64(len(common))]
		p.hasFollowers = true
	case turn == 2 && lap%4 == 0:
		setting = "site"
		p = plot{kind: oneOf(r, recreated, restored), hasSite: true, hasFollowers: true}
	default:
		setting = "mixed"
		p = plot{
			kind:         oneOf(r, recreated, restored, restored, wiped),
			second:       oneOf(r, "", "", "", recreated, restored, wiped),
			limit:        oneOf(r, noLimit, noLimit, noLimit, noLimit, maxAge, maxAge, maxSize, overfull),
			rejects:      r.IntN(3) == 0,
			hasNewNodes:  r.IntN(2) == 0,
			hasFaults:    r.IntN(2) == 0,
			hasFollowers: r.IntN(3) == 0,
		}
	}

	p.isWide = r.IntN(2) == 0
	p.isCommon = setting == "common"
	return setting, p
}

// tally counts what the operators of all seeds have seen.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func (t *tally) add(what string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[what]++
}

func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := "summary:"
	for _, what := range slices.Sorted(maps.Keys(t.counts)) {
		text += fmt.Sprintf("\n%5d %s", t.counts[what], what)
	}
	return text
}

// operator runs fold recover, and does what it says.
type operator struct {
	*incident
	r     *rand.Rand
	plot  plot
	total *tally

	// The other fields describe the current incident.
	writesBack, hasForced bool
	// asleep is a node that stays down until the next incident, or nil.
	asleep *member
}

// recoverFleet recovers from an incident, starts the nodes that are down, and recovers those too. It reports false if
// the command has refused for good. With maySleep, a node that has nothing to add may stay down.
func (o *operator) recoverFleet(maySleep bool) bool {
	o.total.add("incidents")
	o.writesBack, o.hasForced = false, false
	o.asleep = nil
	if o.plot.hasSite {
		o.start(o.members...)
	}

	// Each pass recovers at least one scope.
	for range len(tenants) + 1 {
		if !o.follow() {
			return false
		}
		if o.plot.hasSite {
			o.Fatal("got the exit code 0 in a fleet with a site, want a refusal")
		}

		if maySleep {
			o.asleep = o.drawSleeper()
			maySleep = false
		}
		o.startAll()
		o.awaitOutcome()

		if !slices.ContainsFunc(o.running(), func(m *member) bool { return m.db.Status().Resumable }) {
			o.wantRecovered()
			if o.hasForced {
				o.total.add("incidents recovered with --force")
			} else {
				o.total.add("incidents recovered without --force")
			}
			return true
		}
		o.noteSwitched()
		o.startWriter()
	}

	o.Fatal("got nodes that stay stopped although fold recover keeps exiting with 0, want none")
	return false
}

// drawSleeper sometimes returns a node that is down, and whose scope a running node has had at a later revision.
func (o *operator) drawSleeper() *member {
	isOutdone := func(m *member) bool {
		return slices.ContainsFunc(o.running(), func(p *member) bool { return p.covers(m.scope) && p.had > m.had })
	}
	if candidates := where(o.down(), isOutdone); len(candidates) > 0 && o.r.IntN(3) == 0 {
		return oneOf(o.r, candidates...)
	}
	return nil
}

// startAll starts the nodes that are down, and reports whether there were any.
func (o *operator) startAll() bool {
	down := where(o.down(), func(m *member) bool { return m != o.asleep })
	o.start(down...)
	return len(down) > 0
}

// follow runs the command until it exits with 0, and then checks the model. It reports false if the operator has had
// to give up.
func (o *operator) follow() bool {
	const maxRuns, maxKills = 20, 3
	kills, forces := 0, false
	next := o.drawNode()
	for range maxRuns {
		var killAt moment
		if kills < maxKills && o.r.IntN(2) == 0 {
			killAt = drawMoment(o.r)
		}

		before := o.cloneCertain()
		run := o.runOn(next, forces, killAt)
		switch run.code {
		case exitRecovered:
			o.wantModel(before, forces)
			return true
		case exitKilled:
			kills++
			o.disturb(next, forces)
			next = o.drawNode()
		case exitElsewhere:
			last := next
			next = o.named(run.Next)
			if next != last {
				o.disturb(last, forces)
			}
		case exitRefused:
			if o.obey(run) {
				continue
			}
			if forces || !o.mayForce(run) {
				o.giveUp(run)
				return false
			}
			forces = true
		}
	}

	o.Fatalf("got no end after %d runs of fold recover, want a recovery or a refusal", maxRuns)
	return false
}

// drawNode returns a running node. One that waits takes part in the draw, so that a seed does not depend on whether it
// does. The first running node then stands in for it.
func (o *operator) drawNode() *member {
	if m := oneOf(o.r, slices.Concat(o.running(), o.waiting())...); m.db != nil {
		return m
	}
	return o.running()[0]
}

// runOn runs the command once, counts its result, and checks what holds for every run.
func (o *operator) runOn(m *member, forces bool, killAt moment) recoverRun {
	var flags []string
	if o.writesBack {
		flags = append(flags, "--write-back")
	}
	if forces {
		flags = append(flags, "--force")
	}

	run := o.runRecover(m, flags, killAt, o.drawChange(o.r))
	o.hub.hasPermit = o.hub.hasPermit || run.permits > 0

	o.total.add("runs")
	ends := map[int]string{exitKilled: "killed", exitNotInTime: "not in time"}
	o.total.add("runs that end as: " + cmp.Or(run.Outcome, ends[run.code]))
	for _, reason := range run.reasons() {
		o.total.add("runs refused for: " + reason)
	}

	outcomes := map[int][]string{
		exitRecovered: {"recovered", "not_needed"},
		exitRefused:   {"refused"},
		exitElsewhere: {"elsewhere"},
	}
	if want, ok := outcomes[run.code]; ok && !slices.Contains(want, run.Outcome) {
		o.Fatalf("got the outcome %q with the exit code %d, want one of %q", run.Outcome, run.code, want)
	}
	if run.code == exitRefused && len(run.Obstacles) == 0 {
		o.Fatal("got a refusal without an obstacle, want at least one")
	}

	mayBeRollback := o.kind == restored && !o.isBackupEmpty && !o.writesBack
	mustNotWrite := o.plot.hasSite || mayBeRollback
	if mustNotWrite && run.rows+run.permits > 0 {
		o.Fatalf("got %d rows and %d permits from fold recover, want no write", run.rows, run.permits)
	}
	return run
}

// named returns the node to which the command has sent the operator.
func (o *operator) named(name string) *member {
	nodes := where(o.running(), func(m *member) bool { return m.name == name })
	if len(nodes) == 0 {
		o.Fatalf("got %q as the next node, want a running one", name)
	}
	return nodes[0]
}

// disturb sometimes shuts down the node of an unfinished run, as a rollout would. That node may have written its share.
// The model could not say what a permit stands for if its nodes had left, so this happens only before there is one.
func (o *operator) disturb(m *member, forces bool) {
	isAllowed := !o.plot.hasFollowers && !forces && !o.hub.hasPermit && len(o.running()) > 1
	if o.r.IntN(3) == 0 && isAllowed {
		o.Logf("%s is shut down", m.name)
		o.stop(m)
	}
}

// obey does what a refusal says, and reports false if that needs a decision.
func (o *operator) obey(run recoverRun) (hasActed bool) {
	reasons := run.reasons()
	if slices.Contains(reasons, "restored") && !o.writesBack {
		o.writesBack = true
		hasActed = true
	}
	needsNodes := func(reason string) bool {
		return reason == "missing_nodes" || reason == "not_following" || reason == "no_source"
	}
	if slices.ContainsFunc(reasons, needsNodes) {
		hasActed = o.startAll() || hasActed
	}
	return hasActed
}

// mayForce reports whether the command's only doubt is that some node may be down, which the operator knows better.
func (o *operator) mayForce(run recoverRun) bool {
	isOnlyDoubt := slices.Equal(run.reasons(), []string{"not_following"}) && run.Obstacles[0].Forcible
	if !isOnlyDoubt || o.plot.isCommon {
		return false
	}

	o.awaitOutcome()
	o.wantNothingDestroyed()
	o.startWriter()
	o.hasForced = true
	return true
}

// giveUp ends an incident at a refusal.
func (o *operator) giveUp(run recoverRun) {
	reasons := run.reasons()
	o.total.add("incidents left at: " + strings.Join(reasons, ", "))
	if o.plot.isCommon {
		o.Errorf("got a refusal for %q in a common incident, want a recovery without --force", reasons)
	}
	if o.plot.hasSite != slices.Contains(reasons, "sites") {
		o.Errorf("got a refusal for %q, want one for sites exactly if the fleet has a site", reasons)
	}

	o.asleep = nil
	o.startAll()
	if o.plot.hasSite { // its nodes may go on following the mirror, and nothing was written
		o.stopWriter()
		return
	}
	o.awaitOutcome()
	o.wantNothingDestroyed()
}

// noteSwitched records that the running nodes that have not stopped have no changes to add any more.
func (o *operator) noteSwitched() {
	for _, m := range o.running() {
		m.isAhead = m.isAhead && m.db.Status().Resumable
	}
}
