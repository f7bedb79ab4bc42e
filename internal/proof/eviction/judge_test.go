package eviction

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
)

const (
	// noticeTime is how long a node that writes can reach may serve a wrong row without a doubt.
	noticeTime = 45 * time.Second
	// healTime is how long a node may need to get its rows from a peer. It asks about every 30 s.
	healTime = 3 * time.Minute
	// auditTime is enough for the next routine audit.
	auditTime = 11 * time.Minute
)

// rows returns what a node serves.
func (f *fleet) rows(m *member) map[routeKey]write {
	rows := map[routeKey]write{}
	for row, err := range m.db.Tables.Route.List(f.ctx, routesv1fold.RouteAll()) {
		testkit.Must(f.t, err)
		rows[row.Key] = write{row.Rev.Seq(), row.Value.GetOrigin()}
	}
	return rows
}

// wrongRows describes the rows that a node lacks, has at another revision, or should not have.
func (f *fleet) wrongRows(m *member) []string {
	rows := f.rows(m)

	var wrong []string
	for k := range f.writes {
		got := rows[k]
		want := f.latest(k)
		if got != want && (got.exists() || want.exists()) {
			wrong = append(wrong, fmt.Sprintf("%s is %v, want %v", k.Domain, got, want))
		}
	}
	slices.Sort(wrong)
	return wrong
}

func (f *fleet) describeWrongRows(m *member) string {
	wrong := f.wrongRows(m)
	return fmt.Sprintf("%d wrong rows [%s]", len(wrong), strings.Join(wrong[:min(len(wrong), 5)], "; "))
}

func (f *fleet) isWell(m *member) bool { return !f.warns(m) && len(f.wrongRows(m)) == 0 }

// warns reports whether a node says that its rows may be wrong. A pending audit is enough only beside an operator.
func (f *fleet) warns(m *member) bool { return m.doubts() || (f.operated && m.reports()) }

// judgeSteady checks that the nodes without a long absence get every write, and have no doubt meanwhile.
func (f *fleet) judgeSteady() {
	for _, m := range f.where(func(m *member) bool { return m.steady && f.reachable(m) }) {
		caughtUp := f.within(noticeTime, func() bool {
			if m.doubts() {
				f.failOnDoubt(m)
			}
			return len(f.wrongRows(m)) == 0
		})
		if !caughtUp {
			f.fail("hidden loss: %s has had no long absence, but has %s", m.name, f.describeWrongRows(m))
		}
		m.complete = f.last
	}
}

// failOnDoubt reports the doubt of a steady node, and for how long it lasts.
func (f *fleet) failOnDoubt(m *member) {
	state := m.String()
	since := time.Now()

	outcome := "it still lasts"
	if f.within(healTime, func() bool { return !m.doubts() }) {
		outcome = "it ends"
	}
	f.fail("false doubt: %s has had no long absence, but %s; %s after %v", m.name, state, outcome, time.Since(since))
}

// judge checks all nodes that writes can reach. Nothing is written meanwhile.
func (f *fleet) judge() {
	f.awaitMirror()
	f.judgeSteady()

	unsteady := f.where(func(m *member) bool { return !m.steady && f.reachable(m) })
	f.judgeLosses(unsteady)
	for _, m := range unsteady {
		f.judgeHealing(m)
		f.judgeOrder(m)
		f.note("%s, with %d wrong rows", m, len(f.wrongRows(m)))
	}
}

// judgeLosses gives the nodes time to notice what they have missed. Then each with a wrong row must report a doubt.
func (f *fleet) judgeLosses(members []*member) {
	if len(members) == 0 {
		return
	}

	// All the time is needed, since a node can be right before it learns that it can't be sure.
	f.sleep(noticeTime)
	for _, m := range members {
		switch {
		case len(f.wrongRows(m)) == 0:
		case f.warns(m):
			f.met[metReportedLoss]++
		default:
			f.fail("hidden loss: %s reports no doubt, but has %s", m.name, f.describeWrongRows(m))
		}
	}
}

// judgeHealing checks that a node gets well if a peer is. A node that is well counts as steady again.
func (f *fleet) judgeHealing(m *member) {
	sources := slices.DeleteFunc(f.peers(m), func(peer *member) bool { return !f.reachable(peer) || !f.isWell(peer) })
	if len(sources) > 0 {
		if !f.within(healTime, func() bool { return f.isWell(m) }) {
			f.fail("no healing: %s has every write, but %s, with %s", sources[0].name, m, f.describeWrongRows(m))
		}
		f.met[metHealing]++
	}

	if f.isWell(m) {
		m.steady = true
		m.complete = f.last
	}
}

// judgeAudits checks that no steady node is left with an audit that it reports as a problem and can't clear. Such an
// audit refuses no write, but it tells the operator that a delete may have been missed.
func (f *fleet) judgeAudits() {
	for _, m := range f.where(func(m *member) bool { return m.steady }) {
		cleared := func() bool {
			s := m.db.Status()
			allWarn := f.operated && !slices.ContainsFunc(f.peers(m), f.isWell) // that takes fold confirm
			return !s.Unproven || s.RoutineAudit || allWarn
		}
		if !f.within(auditTime, cleared) {
			f.fail("false alarm: %s has missed nothing, but after %v, %s", m.name, auditTime, m)
		}
	}
}

// judgeOrder checks that a node serves no value which it has itself seen replaced or deleted.
func (f *fleet) judgeOrder(m *member) {
	for k, row := range f.rows(m) {
		for _, later := range f.writes[k] {
			if row.revision < later.revision && later.revision <= m.complete {
				f.fail("old row: %s serves %s = %v, though it has applied the write of revision %d, which left %v",
					m.name, k.Domain, row, later.revision, later)
			}
		}
	}
}
