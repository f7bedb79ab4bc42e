//go:build unix

package drill

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// This file plays an incident up to the moment at which the operator arrives.

// plot is the outline of an incident. In each, rows are written and deleted beside a busy writer, while nodes with
// different scopes leave one after another. Some come back after the loss, and the writers go on.
type plot struct {
	// second is the kind of another incident after the recovery, or "".
	kind, second incidentKind
	limit        bucketLimit
	hasSite      bool
	// isWide is true if some nodes follow the whole bucket. Otherwise each has the scope of one tenant.
	isWide bool
	// rejects is true if some keys get a value that the nodes reject.
	rejects bool
	// hasNewNodes is true if a node with an empty store joins before the loss, and another after it.
	hasNewNodes bool
	// hasFaults is true if a node that leaves may also crash, or be cut off from NATS until after the loss.
	hasFaults bool
	// hasFurthest is true if one of the widest nodes applies all changes. Otherwise the manual has another step, which
	// TestANewerNodeHasANarrowerScope takes.
	hasFurthest bool
	// hasFollowers is true if the nodes that follow the bucket at its loss cover all scopes, and go on running.
	hasFollowers bool
	// isCommon is true if fold recover must not need --force.
	isCommon bool
}

const (
	rounds  = 3
	domains = 6
)

func oneOf[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

func (p plot) widest() string {
	if p.isWide {
		return ""
	}
	return "route.acme."
}

// begin starts a fleet, and writes its first rows.
func (p plot) begin(t *testing.T) *incident {
	t.Logf("the plot is %+v", p)
	in := newLimitedIncident(t, p.kind, p.limit)
	in.isCommon = p.isCommon
	in.add("hub-1", in.hub, p.widest())
	in.add("hub-2", in.hub, p.widest())
	if p.hasSite {
		site := in.addSite()
		in.add("site-1", site, p.widest())
		in.add("site-2", site, p.widest())
	}
	in.add("acme-1", in.hub, "route.acme.")
	in.add("globex-1", in.hub, "route.globex.")
	in.add("globex-2", in.hub, "route.globex.")

	// A node that finds an old bucket with a max age can't tell that it has evicted nothing.
	if p.limit == maxAge {
		in.start(in.members...)
	}
	for _, tenant := range tenants[:2] {
		if p.isCommon {
			in.write(tenant, fixedDomain)
		}
		for i := range domains {
			in.write(tenant, fmt.Sprint("d", i))
		}
	}
	for _, r := range in.regions {
		in.awaitCopied(r)
	}
	in.start(in.members...)
	return in
}

// playAgain plays the second incident, after a complete recovery from the first.
func (in *incident) playAgain(r *rand.Rand, p plot) {
	in.noteRecovered()
	in.kind = p.second
	in.play(r, p)
}

// play changes rows while the running nodes leave, causes the incident, and starts some of the nodes again.
func (in *incident) play(r *rand.Rand, p plot) {
	fleet := in.running()
	last, keepers := in.drawLastRounds(r, p)
	in.prepare(p)

	joinRound := 1 + r.IntN(rounds)
	for round := 1; round <= rounds; round++ {
		for _, m := range fleet {
			if last[m] == round-1 {
				in.leave(r, p, m)
			}
		}

		in.changeRows(r, p, round)
		if scope := oneOf(r, p.widest(), "route.acme."); p.hasNewNodes && round == joinRound && in.canFill(scope) {
			fleet = append(fleet, in.addNew(scope))
		}
		in.awaitApplied()
	}

	// Some nodes leave with all changes, just before the loss or just after it.
	mayLeave := func(m *member) bool { return !slices.Contains(keepers, m) && r.IntN(4) == 0 }
	for _, m := range where(in.connected(), mayLeave) {
		in.leave(r, p, m)
	}
	in.happen()
	for _, m := range where(in.connected(), mayLeave) {
		in.Logf("%s is shut down", m.name)
		in.stop(m)
	}

	in.write(oneOf(r, tenants[:2]...), "later")
	testkit.Must(in, in.drawChange(r)())
	in.startWriter()

	in.reconnect()
	in.start(where(fleet, func(m *member) bool { return r.IntN(3) > 0 || m == fleet[0] })...)
	if p.hasNewNodes {
		in.addNew(oneOf(r, p.widest(), "route.acme."))
	}
}

// drawLastRounds returns the last round whose changes each running node applies, and the nodes that never leave.
func (in *incident) drawLastRounds(r *rand.Rand, p plot) (last map[*member]int, keepers []*member) {
	last = map[*member]int{}
	shuffled := in.running()
	r.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
	for _, m := range shuffled {
		last[m] = min(r.IntN(rounds+2), rounds)
	}

	if p.hasFollowers {
		keepers = in.oneOfEachKind(shuffled)
	}
	furthest := slices.Clone(keepers)
	if p.hasFurthest {
		furthest = in.oneOfEachKind(where(shuffled, func(m *member) bool { return m.scope == p.widest() }))
	}
	for _, m := range furthest {
		last[m] = rounds
	}
	return last, keepers
}

// prepare writes the rows that the rounds revoke or spoil, while all nodes follow the bucket. It also takes the backup.
func (in *incident) prepare(p plot) {
	if p.limit != noLimit {
		in.evictRows()
	}

	// With these rows in the backup, the rounds delete less than half of it.
	for i := range 2 * domains {
		in.write(tenants[i%2], fmt.Sprint("steady", i))
	}

	in.startWriter()
	for round := 0; round <= rounds; round++ {
		in.write(bystander, hotDomain)
		for _, tenant := range tenants[:2] {
			in.write(tenant, fmt.Sprint("revoked", round))
			if p.rejects {
				in.write(tenant, fmt.Sprint("spoiled", round))
			}
		}
	}
	in.stopWriter()
	in.awaitApplied()

	if p.rejects {
		in.writeRejected("acme", "spoiled0")
		in.write("acme", hotDomain)
		in.awaitApplied()
	}
	if in.kind == restored {
		in.backUp()
	}
}

// changeRows makes the changes of a round. Each tenant's last one is not rejected, so that awaitApplied can see it.
func (in *incident) changeRows(r *rand.Rand, p plot, round int) {
	in.startWriter()
	defer in.stopWriter()

	for _, tenant := range tenants[:2] {
		if p.rejects && r.IntN(2) == 0 {
			in.writeRejected(tenant, fmt.Sprint("spoiled", round))
		}
		if p.rejects && round < rounds {
			in.write(tenant, fmt.Sprint("spoiled", round+1))
		}

		in.write(bystander, hotDomain)
		in.delete(tenant, fmt.Sprint("revoked", round))
		in.write(tenant, fmt.Sprint("d", r.IntN(domains)))
		in.delete(tenant, fmt.Sprint("d", r.IntN(domains)))
		in.write(tenant, fmt.Sprint("new", round))
	}
}

// drawChange returns a write or a delete of a row that a recovery may write back too. Any goroutine may call it.
func (in *incident) drawChange(r *rand.Rand) func() error {
	tenant := oneOf(r, tenants[:2]...)
	domain := oneOf(r, fmt.Sprint("d", r.IntN(domains)), fmt.Sprint(oneOf(r, "new", "revoked"), 1+r.IntN(rounds)))
	if r.IntN(2) == 0 {
		return func() error { return in.remove(tenant, domain) }
	}
	return func() error { return in.put(tenant, domain, 0) }
}

// leave makes a node stop following the bucket.
func (in *incident) leave(r *rand.Rand, p plot, m *member) {
	how := "is shut down"
	if p.hasFaults {
		how = oneOf(r, how, how, how, "crashes", "is cut off")
	}
	// A server that loses its disks goes away too, and a node can't tell that from an earlier cut.
	if how == "is cut off" && in.kind == wiped {
		how = "crashes"
	}

	in.Logf("%s %s", m.name, how)
	if how != "is shut down" {
		in.cut(m)
	}
	if how != "is cut off" {
		in.stop(m)
	}
}

// canFill reports whether a new node can get all rows of a scope. For evicted ones it needs a peer.
func (in *incident) canFill(scope string) bool {
	return !in.evicts() || slices.ContainsFunc(in.connected(), func(m *member) bool { return m.covers(scope) })
}

// addNew starts a node with an empty store. After a loss, it may be left waiting.
func (in *incident) addNew(scope string) *member {
	m := in.add(fmt.Sprint("new-", len(in.members)), in.hub, scope)
	if in.isLost {
		in.startOrWait(m)
	} else {
		in.start(m)
	}
	return m
}
