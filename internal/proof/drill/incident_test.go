//go:build unix

package drill

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/internal/testkit"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// TestIncidents loses a bucket or some of its writes under a fleet with scopes, a site, and nodes that have stopped at
// different times. An operator then runs the manual's commands, either on the right nodes or on random ones.
//
// On the right nodes, every node must end with every change that some store had. On random ones, each such change must
// be in effect, be in a safety copy that a node's status names, or still be on a node about which the operator is told.
//
// A seed repeats an incident, but not its timing. INCIDENTS=20 runs that many seeds of each kind.
func TestIncidents(t *testing.T) {
	t.Parallel()
	seeds, err := strconv.ParseUint(cmp.Or(os.Getenv("INCIDENTS"), "1"), 10, 64)
	testkit.Must(t, err)

	// With each of these seeds, the random operator destroys changes unless the nodes keep safety copies.
	firstSeed := map[incidentKind]uint64{recreated: 4, restored: 3, evicted: 1}

	for i, kind := range []incidentKind{recreated, restored, evicted} {
		for seed := firstSeed[kind]; seed < firstSeed[kind]+seeds; seed++ {
			for _, operator := range []string{"right", "random"} {
				t.Run(fmt.Sprintf("%s/%s/%d", kind, operator, seed), func(t *testing.T) {
					isShort := kind == recreated && operator == "random" || kind == restored && operator == "right"
					if !isShort {
						testkit.Long(t)
					}
					t.Parallel()

					in, r := newIncident(t, kind), testkit.Rand(t, seed, uint64(i))
					in.play(r, (seed+uint64(i))%2 == 0)
					if operator == "right" {
						in.recoverRightly()
					} else {
						in.recoverRandomly(r)
					}
				})
			}
		}
	}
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
			in.run(wide, "lost-bucket.md", "adopt-log --fleet")
			if len(in.refusals) > 0 {
				t.Fatalf("got the refusals %q, want none", in.refusals)
			}

			for _, m := range in.members {
				in.await(m.name+" follows the bucket", time.Minute, func() bool { return isWell(m.db.Status()) })
				in.wantAllChanges(m)
			}
		})
	}
}

var tenants = []string{"acme", "globex"}

// play starts a fleet, changes rows while its nodes stop one after another, and causes the incident. Without wide,
// every node has the scope of one tenant.
func (in *incident) play(r *rand.Rand, wide bool) {
	const rounds, domains = 3, 6
	acme, globex, widest := "route.acme.", "route.globex.", "route.acme."
	if wide {
		widest = ""
	}

	site := in.addSite()
	first := []*member{in.add("hub-1", in.hub, widest), in.add("hub-2", in.hub, widest), in.add("site-1", site, widest)}
	second := in.add("site-2", site, widest)
	in.add("acme-1", in.hub, acme)
	in.add("globex-1", in.hub, globex)
	in.add("globex-2", in.hub, globex)

	// Each node applies the changes up to its last round, and one of the widest sees them all. Otherwise the manual
	// has another step, which TestANewerNodeHasANarrowerScope takes.
	last := map[*member]int{}
	for _, m := range in.members {
		last[m] = r.IntN(rounds + 1)
	}
	furthest := first[r.IntN(len(first))]
	last[furthest] = rounds
	if in.kind == evicted { // artifacts stay in their region, so each needs such a node
		last[first[r.IntN(2)]] = rounds
		last[[]*member{first[2], second}[r.IntN(2)]] = rounds
	}

	for i := range domains * len(tenants) {
		in.write(tenants[i/domains], fmt.Sprint("d", i%domains))
	}
	in.awaitCopied(site)
	in.start(in.members...)
	if in.kind == restored {
		in.backUp()
	}

	for round := 1; round <= rounds; round++ {
		in.catchUp()
		for _, m := range in.members {
			if last[m] < round {
				in.stop(m)
			}
		}

		for _, tenant := range tenants {
			in.write(tenant, fmt.Sprint("new", round))
			in.write(tenant, fmt.Sprint("d", r.IntN(domains)))
			in.delete(tenant, fmt.Sprint("d", r.IntN(domains)))
		}
	}
	in.catchUp()

	// Some nodes are down during the incident, and some of those are back before the operator is.
	var back []*member
	for _, m := range in.members {
		if r.IntN(3) == 0 {
			in.stop(m)
		}
		if m.db != nil || r.IntN(3) > 0 || m == first[0] {
			back = append(back, m)
		}
		in.Logf("%s has had %d changes, and is back: %t", m.name, m.had, slices.Contains(back, m))
	}

	in.happen()
	in.write(tenants[r.IntN(len(tenants))], "later")
	in.start(back...)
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

	furthestFirst := func(a, b *member) int { return cmp.Compare(b.had, a.had) }
	picked := in.oneOfEachKind(slices.SortedStableFunc(slices.Values(in.members), furthestFirst))
	slices.SortStableFunc(picked, furthestFirst)

	in.recoverFrom(picked)
	if len(in.refusals) > 0 {
		in.Fatalf("got the refusals %q on the right nodes, want none", in.refusals)
	}

	// An older node of another tenant may be unable to tell that it is older. It needs a permit for its own scope.
	in.awaitOutcome()
	for _, m := range in.members {
		if m.db.Status().Resumable {
			in.run(m, "lost-bucket.md", "adopt-log --fleet")
		}
	}

	for _, m := range in.members {
		in.await(m.name+" follows the bucket", time.Minute, func() bool { return isWell(m.db.Status()) })
	}
	in.contains(in.hub.shell.sh(in.command("lost-bucket.md", "wait")), fmt.Sprint(len(in.members), " applied"))
	for _, m := range in.members {
		in.wantAllChanges(m)

		// A node knows only the store from which the permit was written, which may be another tenant's or an older one.
		p := m.region.permitter
		knowsStore := p == nil || p.covers(m.scope) && slices.Contains(picked, p)
		if c := m.db.Status().SafetyCopy; c != nil && c.Further && knowsStore {
			in.Errorf("%s warns of its safety copy %+v, want no warning", m.name, c)
		}
	}
}

// recoverRandomly picks a running node of each kind, or any one or two. It starts the others only afterwards.
func (in *incident) recoverRandomly(r *rand.Rand) {
	nodes := in.running()
	r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	if r.IntN(3) == 0 {
		in.recoverFrom(nodes[:min(len(nodes), 1+r.IntN(2))])
	} else {
		in.recoverFrom(in.oneOfEachKind(nodes))
	}

	in.start(in.members...)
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

// run runs a command of a guide on a node, and reports whether it has succeeded.
func (in *incident) run(m *member, guide, verb string) bool {
	in.Helper()
	out, err := m.region.shell.try("STORE=" + shell.Quote(m.dir) + " # " + m.name + "\n" + in.command(guide, verb))
	if err != nil {
		in.refusals = append(in.refusals, out)
	}
	return err == nil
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
			if m.region == r && r.permitter == nil && in.run(m, "lost-bucket.md", "adopt-log --fleet") {
				r.permitter = m
			}
		}
	}
}

func (in *incident) awaitStopped(r *region) {
	for _, m := range in.running() {
		if m.region == r {
			in.await(m.name+" stops applying updates", 0, func() bool { return m.db.Status().Resumable })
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

// isWell reports whether a node has caught up, has no doubt about its rows, and has counted what it has lost.
func isWell(s runtime.Status) bool {
	isCounting := s.SafetyCopy != nil && s.SafetyCopy.Pending
	return s.Ready() == nil && s.Applied >= s.Head && s.Unconfirmed == 0 && s.Owed == "" && !isCounting
}

// awaitOutcome waits until each node has recovered, or waits for the operator.
func (in *incident) awaitOutcome() {
	in.Helper()
	for _, m := range in.members {
		in.await(m.name+" has recovered or says why not", time.Minute, func() bool {
			s := m.db.Status()
			if in.kind == evicted {
				return isWell(s) || s.Unconfirmed > 0 && !in.hasWellPeer(m)
			}

			ignoresPermit := slices.ContainsFunc(s.Side, func(f runtime.SideFailure) bool { return f.Part == "permit" })
			return isWell(s) || s.Resumable && (ignoresPermit || m.region.permitter == nil)
		})
	}
}

// hasWellPeer reports whether a node's doubt will end by the artifact of another.
func (in *incident) hasWellPeer(m *member) bool {
	return slices.ContainsFunc(in.members, func(p *member) bool {
		return p.region == m.region && p.covers(m.scope) && isWell(p.db.Status())
	})
}

// had reports whether a node's store had a change of a key before the incident.
func (in *incident) had(m *member, key string, c change) bool {
	return m.covers(key) && c.number <= m.had
}

// newest returns the last change of a key that some store had, or that came after the incident. After an eviction,
// the regions recover separately, so only the stores of one count.
func (in *incident) newest(key string, r *region) (c change, ok bool) {
	for _, c := range slices.Backward(in.history[key]) {
		hasIt := func(m *member) bool { return in.had(m, key, c) && (in.kind != evicted || m.region == r) }
		if c.number > in.lostAt || slices.ContainsFunc(in.members, hasIt) {
			return c, true
		}
	}
	return c, false
}

func (in *incident) wantAllChanges(m *member) {
	in.Helper()
	served := in.served(m)
	for key := range in.history {
		if want, _ := in.newest(key, m.region); m.covers(key) && served[key] != want.origin {
			in.Errorf("%s serves %s = %q, want %q of change %d", m.name, key, served[key], want.origin, want.number)
		}
	}
}

// safetyCopy returns the rows of the safety copy that fold status names for a node, or nil.
func (in *incident) safetyCopy(m *member) map[string]string {
	var status struct {
		Targets []struct {
			Report struct {
				Folds []struct {
					SafetyCopy struct{ Path string } `json:"safety_copy"`
				}
			}
		}
	}
	out, _ := m.region.shell.try("fold status --json --timeout 1m " + shell.Quote(m.dir)) // a stopped node fails it
	testkit.Must(in, json.Unmarshal([]byte(out), &status))

	path := status.Targets[0].Report.Folds[0].SafetyCopy.Path
	if path == "" {
		return nil
	}
	s := testkit.Value(pebblestore.Kind().Open(path))
	defer func() { testkit.Must(in, s.Close()) }()
	return in.origins(s)
}

func (in *incident) wantNothingDestroyed() {
	in.Helper()
	served, copied := map[*member]map[string]string{}, map[*member]map[string]string{}
	for _, m := range in.members {
		served[m], copied[m] = in.served(m), in.safetyCopy(m)
	}

	// fold confirm tells the operator to compare the nodes afterwards, since each keeps its newer values.
	var compared string
	if in.kind == evicted {
		for _, r := range in.regions {
			out, _ := r.shell.try("fold verify --fleet --bucket edge")
			compared += out
		}
	}

	well := map[*member]bool{}
	for _, m := range in.members {
		well[m] = isWell(m.db.Status())
	}

	fates := map[string]int{}
	for key := range in.history {
		for _, r := range in.regions {
			want, ok := in.newest(key, r)
			if !ok {
				continue
			}

			// A node that is not well says so in its status, whatever it serves.
			holds := func(m *member) bool { return m.covers(key) && served[m][key] == want.origin }
			agrees := func(m *member) bool { return well[m] && m.region == r && holds(m) }
			contradicts := func(m *member) bool { return well[m] && m.region == r && m.covers(key) && !holds(m) }
			isServed := slices.ContainsFunc(in.members, agrees) || in.bucketHas(key, want)

			hadIt := func(m *member) bool { return in.had(m, key, want) && (in.kind != evicted || m.region == r) }
			hasCopy := func(m *member) bool { return hadIt(m) && copied[m] != nil && copied[m][key] == want.origin }
			reports := func(m *member) bool {
				return hadIt(m) && holds(m) && (!well[m] || strings.Contains(compared, key))
			}

			switch {
			case isServed && !slices.ContainsFunc(in.members, contradicts):
				fates["in effect"]++
			case slices.ContainsFunc(in.members, hasCopy):
				fates["in a safety copy"]++
			case slices.ContainsFunc(in.members, reports):
				fates["on a node that reports it"]++
			default:
				in.Errorf("change %d, %s = %q, is destroyed; want it in effect, in a safety copy or reported",
					want.number, key, want.origin)
			}
		}
	}
	in.Logf("the newest changes are: %v", fates)
}

// bucketHas reports whether the hub's bucket has a change of a key. If it evicts, a missing key shows no delete.
func (in *incident) bucketHas(key string, c change) bool {
	e, err := in.bucket.Get(in.ctx(), key)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return c.origin == "" && in.kind != evicted
	}

	testkit.Must(in, err)
	return string(originPattern.Find(e.Value)) == c.origin
}
