//go:build unix

package drill

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
)

// incidentSeeds returns the number of seeds that the variable INCIDENTS asks for, or else the usual one.
func incidentSeeds(t *testing.T, usual uint64) uint64 {
	seeds, err := strconv.ParseUint(cmp.Or(os.Getenv("INCIDENTS"), fmt.Sprint(usual)), 10, 64)
	testkit.Must(t, err)
	return seeds
}

// TestIncidents loses a bucket or some of its writes under a busy fleet; see [plot]. An operator then runs the manual's
// separate steps, either on the right nodes or on random ones.
//
// On the right nodes, every node must end with every change that some store had, and none may warn of lost changes. On
// random ones, each such change must be in effect, be in a safety copy that a node's status names, or still be on a
// node about which the operator is told.
//
// A seed repeats an incident, but not its timing. INCIDENTS=20 runs that many seeds of each kind.
func TestIncidents(t *testing.T) {
	t.Parallel()
	seeds := incidentSeeds(t, 1)

	// With each first seed of the random operator, changes are destroyed unless the nodes keep safety copies. With
	// those of the right one, scoped nodes have deletes above their settled revisions.
	settings := []struct {
		kind      incidentKind
		operator  string
		firstSeed uint64
		isShort   bool
	}{
		{recreated, "right", 4, false},
		{recreated, "random", 1, true},
		{restored, "right", 6, true},
		{restored, "random", 3, false},
		{evicted, "right", 3, false},
		{evicted, "random", 2, false},
	}

	for i, s := range settings {
		for seed := s.firstSeed; seed < s.firstSeed+seeds; seed++ {
			t.Run(fmt.Sprintf("%s/%s/%d", s.kind, s.operator, seed), func(t *testing.T) {
				if !s.isShort {
					testkit.Long(t)
				}
				t.Parallel()

				r := testkit.Rand(t, seed, uint64(i/2))
				p := manualPlot(r, s.kind)
				in := p.begin(t)
				in.play(r, p)
				if s.operator == "random" {
					in.recoverRandomly(r)
					return
				}

				in.recoverRightly()
				if p.second != "" && !t.Failed() {
					in.playAgain(r, p)
					in.recoverRightly()
				}
			})
		}
	}
}

// manualPlot draws a plot for the separate steps.
func manualPlot(r *rand.Rand, kind incidentKind) plot {
	p := plot{kind: kind, isWide: r.IntN(2) == 0, rejects: r.IntN(3) > 0, hasFurthest: true}
	if kind == evicted {
		p.hasSite = true
		return p
	}

	p.hasSite = r.IntN(2) == 0
	p.hasNewNodes = r.IntN(2) == 0
	if !p.hasSite {
		p.limit = oneOf(r, noLimit, maxAge, maxSize)
	}
	p.second = oneOf(r, "", recreated, restored)
	return p
}

func TestANewerNodeHasANarrowerScope(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	for _, kind := range []incidentKind{recreated, restored} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			in := newIncident(t, kind)
			wide := in.add("wide", in.hub, "")
			narrow := in.add("narrow", in.hub, "route.acme.")
			in.write("acme", "changed")
			in.backUp()

			in.write("acme", "revoked")
			in.write("globex", "new")
			in.start(wide, narrow)
			in.catchUp()
			in.stop(wide)

			in.delete("acme", "revoked")
			in.write("acme", "changed")
			in.catchUp()
			in.happen()
			in.start(wide)
			in.awaitStopped(in.hub)

			in.run(narrow, "lost-bucket.md", "restore-bucket")
			store := "STORE=" + shell.Quote(wide.dir)
			preview := in.hub.shell.sh(store + `; fold restore-bucket "$STORE" route.acme. --keep-later --dry-run`)
			in.contains(preview, "Would write 1 change", "that the bucket lacks: route.acme.revoked")
			in.hub.shell.runbookWith("A newer node has a narrower scope", 0, store, 0)
			in.permit(wide)
			if len(in.refusals) > 0 {
				t.Fatalf("got the refusals %q, want none", in.refusals)
			}
			in.wantRecovered()
		})
	}
}

// oneOfEachKind returns the first node of each scope that no other includes. After an eviction, each region recovers by
// itself. Otherwise a site's node may stand in for the hub's.
func (in *incident) oneOfEachKind(nodes []*member) (picked []*member) {
	widestFirst := func(a, b *member) int { return cmp.Compare(len(a.scope), len(b.scope)) }
	for _, m := range slices.SortedStableFunc(slices.Values(nodes), widestFirst) {
		includes := func(p *member) bool { return p.covers(m.scope) && (in.kind != evicted || p.region == m.region) }
		if !slices.ContainsFunc(picked, includes) {
			picked = append(picked, m)
		}
	}
	return picked
}

// recoverRightly starts the nodes that are down, and picks the furthest node of each kind.
func (in *incident) recoverRightly() {
	in.start(in.members...)

	// Of two nodes at one revision, the older one comes first. It has the last good values of rejected keys.
	furthestFirst := func(a, b *member) int { return cmp.Compare(b.had, a.had) }
	ahead := where(in.members, func(m *member) bool { return m.isAhead })
	picked := in.oneOfEachKind(slices.SortedStableFunc(slices.Values(ahead), furthestFirst))
	slices.SortStableFunc(picked, furthestFirst)

	in.recoverFrom(picked)
	if len(in.refusals) > 0 {
		in.Fatalf("got the refusals %q on the right nodes, want none", in.refusals)
	}

	// An older node of another tenant may be unable to tell that it is older. It needs a permit for its own scope.
	in.awaitOutcome()
	for _, m := range in.running() {
		if m.db.Status().Resumable {
			in.permit(m)
			in.awaitNode(m, "switches", func(s runtime.Status) bool { return !s.Resumable })
		}
	}

	in.wantRecovered()
	if !slices.ContainsFunc(in.members, func(m *member) bool { return m.db.Status().RejectedKeys > 0 }) {
		in.contains(in.hub.shell.sh(in.command("lost-bucket.md", "wait")), fmt.Sprint(len(in.members), " applied"))
	}
}

// recoverRandomly picks a running node of each kind, or any one or two. It starts the others only afterwards.
func (in *incident) recoverRandomly(r *rand.Rand) {
	nodes := where(in.running(), func(m *member) bool { return m.isAhead })
	r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	if r.IntN(3) == 0 {
		in.recoverFrom(nodes[:min(len(nodes), 1+r.IntN(2))])
	} else {
		in.recoverFrom(in.oneOfEachKind(nodes))
	}

	in.start(in.members...)
	if in.hub.hasPermit {
		in.admit(in.waiting()...)
	}
	in.awaitOutcome()
	in.wantNothingDestroyed()
}

// command returns the first line of a guide that runs a verb of the fold command.
func (in *incident) command(guide, verb string) string {
	in.Helper()
	text := testkit.Value(os.ReadFile(root + "/docs/guides/" + guide))
	line := regexp.MustCompile(`(?m)^fold ` + verb + ` .*$`).Find(text)
	if line == nil || regexp.MustCompile(`--force|--overwrite`).Match(line) {
		in.Fatalf("got the command %q for %s in %s, want one that overrides no refusal", line, verb, guide)
	}
	return string(line)
}

// run runs a command of a guide on a node, and reports whether it has succeeded. It repeats the command if the busy
// writer was in its way.
func (in *incident) run(m *member, guide, verb string) bool {
	in.Helper()
	const tries = 5
	script := "STORE=" + shell.Quote(m.dir) + " # " + m.name + "\n" + in.command(guide, verb)
	for try := 1; ; try++ {
		out, err := m.region.shell.try(script)
		if err == nil {
			return true
		}
		if try == tries || !strings.Contains(out, "changed during the run") {
			in.refusals = append(in.refusals, out)
			return false
		}
	}
}

// permit takes step 2 on a node.
func (in *incident) permit(m *member) {
	in.Helper()
	if in.run(m, "lost-bucket.md", "adopt-log --fleet") {
		m.region.hasPermit = true
	}
}

// recoverFrom follows the manual with the stores of some nodes.
func (in *incident) recoverFrom(picked []*member) {
	if in.kind == evicted {
		in.confirm(picked)
		return
	}

	in.awaitStopped(in.hub)
	for _, m := range picked {
		in.run(m, "lost-bucket.md", "restore-bucket")
	}

	for _, r := range in.regions {
		if r != in.hub {
			r.shell.sh(shellBlock.FindStringSubmatch(in.sectionOf("sites.md", "Re-create a mirror"))[1])
			in.awaitCopied(r)
			in.awaitStopped(r)
		}

		// Any stopped node will do for the permit. An operator who is refused tries the next.
		for _, m := range slices.Concat(picked, in.running()) {
			if m.region == r && m.isAhead && !r.hasPermit {
				in.permit(m)
			}
		}
	}
}

func (in *incident) awaitStopped(r *region) {
	for _, m := range in.running() {
		if m.region == r && m.isAhead {
			in.awaitNode(m, "stops applying updates", func(s runtime.Status) bool { return s.Resumable })
		}
	}
}

func (in *incident) confirm(picked []*member) {
	for _, m := range in.running() {
		in.await(m.name+" has unconfirmed rows", 0, func() bool {
			s := m.db.Status()
			return s.Unconfirmed > 0 && s.Ready() == nil && s.Applied >= s.Head
		})
	}

	for _, m := range picked {
		in.await(m.name+" has found an artifact", 0, func() bool {
			e := m.db.Status().Export
			return e != nil && !e.Newest.IsZero()
		})
		in.run(m, "operating.md", "confirm")
	}
}
