package models

import (
	"fmt"
	"math"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/runtime/protocol"
)

// The pages model follows internal/follow/follower/pages.go: a store settles a peer's page while a writer puts and
// deletes, and the log evicts. Both nodes keep following the log, and either may miss revisions at any time. The store
// may forget the deletes that it remembers. Between passes the nodes may change roles, so a peer may have been filled.
// A node with a doubt also records the deletes that it applies, until that record is full.
//
// A page settles each key by itself, so the model has one key. Writes to other keys only take revisions. A new store is
// one whose first loss begins at revision 0.
//
// Not modelled: scopes, bare and rejected rows, and confirmations. A loss marks the row at once; the
// doubts model covers the time until the audit.

const pgMaxRevisions = 5

type pgWrite uint8

const (
	pgOther pgWrite = iota
	pgPut
	pgDelete
)

// pgSet has one bit for each revision. Unlike kept.Missed it can be compared.
type pgSet uint8

func (s pgSet) has(revision uint8) bool { return s&(1<<revision) != 0 }

func (s pgSet) missed(asOf uint8) kept.Missed {
	m := kept.Missed{AsOf: uint64(asOf)}
	for r := uint8(1); r <= pgMaxRevisions; r++ {
		if s.has(r) && s.has(r-1) {
			m.Revisions[len(m.Revisions)-1].UpTo++
		} else if s.has(r) {
			m.Revisions = append(m.Revisions, kept.Range{After: uint64(r - 1), UpTo: uint64(r)})
		}
	}
	return m
}

func (s pgSet) String() string { return fmt.Sprint(s.missed(0).Revisions) }

func pgSetOf(m kept.Missed) (s pgSet) {
	for r := uint64(1); r <= pgMaxRevisions; r++ {
		if m.Revisions.Has(r) {
			s |= 1 << r
		}
	}
	return s
}

// pgRow is the key's row. Revision 0 is none.
type pgRow struct {
	revision    uint8
	unconfirmed bool
}

func (r pgRow) state() protocol.KeyState {
	return protocol.KeyState{Present: r.revision != 0, Revision: uint64(r.revision)}
}

type pgNode struct {
	cursor, settled uint8
	row             pgRow
	// missed and lostUpTo are the Revisions and the AsOf of its kept.Missed.
	missed   pgSet
	lostUpTo uint8
	// deletedAt is the key's entry in its record of deletes. hasSome is true once that lacks some.
	deletedAt uint8
	hasSome   bool
}

type pgPhase uint8

const (
	pgIdle pgPhase = iota
	pgAsking
	pgAnswered
	pgDecided
	pgCommitted
)

type pgPass struct {
	phase pgPhase
	// own and theirs are what the nodes had missed when the pass began.
	asOf        uint8
	own, theirs pgSet
	listsAll    bool
	// peerHasSome is that of the peer then.
	peerHasSome bool
	// page is the peer as it was when it answered, without a row that the question does not select.
	page pgNode
	// verdict is for the store's row of the revision expected.
	verdict  kept.Verdict
	expected uint8
}

type pgState struct {
	// log[r] is the write of revision r.
	log           [pgMaxRevisions + 1]pgWrite
	last, evicted uint8
	store, peer   pgNode
	// sawDelete is the last delete that the store's watch has delivered. The store remembers it after deletesSince.
	sawDelete, deletesSince uint8
	pass                    pgPass
}

// lastWrite returns the last revision of the key up to a revision, or 0.
func (s *pgState) lastWrite(upTo uint8) uint8 {
	for upTo > 0 && s.log[upTo] == pgOther {
		upTo--
	}
	return upTo
}

func (s *pgState) isDeletedAfter(revision uint8) bool {
	for r := revision + 1; r <= s.last; r++ {
		if s.log[r] == pgDelete {
			return true
		}
	}
	return false
}

type pgAction string

const (
	pgPuts         pgAction = "put"
	pgDeletes      pgAction = "delete"
	pgWritesOther  pgAction = "write another key"
	pgEvicts       pgAction = "the log evicts"
	pgStoreFollows pgAction = "the store follows"
	pgPeerFollows  pgAction = "the peer follows"
	pgStoreNarrows pgAction = "the store narrows what it has missed"
	pgPeerNarrows  pgAction = "the peer narrows what it has missed"
	pgForgets      pgAction = "the store forgets its deletes"
	pgFillsUp      pgAction = "the store's record of deletes is full"
	pgSwaps        pgAction = "the nodes change roles"
	pgBegins       pgAction = "a pass begins"
	pgBeginsAll    pgAction = "a pass begins that lists all rows"
	pgAnswers      pgAction = "the peer reads a page"
	pgSettles      pgAction = "the store settles the page"
	pgCommits      pgAction = "the store commits"
	pgFinishes     pgAction = "the pass finishes"
)

var pgActions = []pgAction{
	pgPuts, pgDeletes, pgWritesOther, pgEvicts, pgStoreFollows, pgPeerFollows, pgStoreNarrows, pgPeerNarrows,
	pgForgets, pgFillsUp, pgSwaps, pgBegins, pgBeginsAll, pgAnswers, pgSettles, pgCommits, pgFinishes,
}

type pgWorld struct {
	name      string
	revisions uint8
	// overwrites: the log has only the last message of the key, so a settled revision can be behind its cursor.
	overwrites bool
	forge      pgForge
}

type pgForge struct {
	seen    func(*kept.Seen)
	deletes func(since, deletedAt *uint64)
	filled  func(theirs *kept.Missed, asOf *uint64)

	peerIsBehind, storeIsBehind, trustsLaterRevisions  bool
	ignoresRow, ignoresLoss, dropsMark, neverAsksAgain bool
	awaitsOnlyCursor, fillsAfterLoss                   bool
	takesNoDeletes, trustsSomeDeletes                  bool
	accountsAfterLoss                                  bool
}

// isWorthTrying keeps the search small. It leaves out steps at times when the pass does not look at their result.
func (s *pgState) isWorthTrying(a pgAction) bool {
	phase := s.pass.phase
	switch a {
	case pgPeerFollows, pgPeerNarrows:
		return phase <= pgAsking
	case pgPuts, pgDeletes, pgWritesOther, pgEvicts:
		return phase != pgCommitted
	case pgForgets:
		return phase == pgDecided || (phase == pgIdle && s.sawDelete == s.store.cursor)
	}
	return true
}

func (w *pgWorld) next(s pgState, a pgAction) (pgState, bool) {
	was, p := s, &s.pass
	if !s.isWorthTrying(a) {
		return s, false
	}
	switch a {
	case pgPuts:
		w.write(&s, pgPut)
	case pgDeletes:
		if s.log[s.lastWrite(s.last)] == pgPut {
			w.write(&s, pgDelete)
		}
	case pgWritesOther:
		w.write(&s, pgOther)
	case pgEvicts:
		s.evicted = min(s.evicted+1, s.last)
	case pgStoreFollows:
		if r := w.follow(&s, &s.store); s.log[r] == pgDelete {
			s.sawDelete = r
		}
	case pgPeerFollows:
		w.follow(&s, &s.peer)
	case pgStoreNarrows:
		if p.phase == pgIdle {
			w.narrow(&s, &s.store)
		}
	case pgPeerNarrows:
		w.narrow(&s, &s.peer)
	case pgForgets:
		s.deletesSince = s.store.cursor
	case pgFillsUp:
		s.store.hasSome = s.store.hasSome || (s.store.lostUpTo != 0 && p.phase == pgIdle && !w.overwrites)
	case pgSwaps:
		if p.phase == pgIdle {
			s.store, s.peer, s.sawDelete, s.deletesSince = s.peer, s.store, 0, s.peer.cursor
		}
	case pgBegins, pgBeginsAll:
		w.begin(&s, a == pgBeginsAll)
	case pgAnswers:
		w.answer(&s)
	case pgSettles:
		w.settle(&s)
	case pgCommits:
		w.commit(&s)
	case pgFinishes:
		w.finish(&s)
	}
	return s, s != was
}

func (w *pgWorld) write(s *pgState, write pgWrite) {
	if s.last < w.revisions {
		s.last++
		s.log[s.last] = write
	}
}

// retainedAfter returns the first revision in the log after one that is not below s.evicted, or s.last+1.
func (w *pgWorld) retainedAfter(s *pgState, revision uint8) uint8 {
	r := revision + 1
	for w.overwrites && r <= s.last && s.log[r] != pgOther && r < s.lastWrite(s.last) {
		r++
	}
	return r
}

// follow applies a node's next message and returns its revision. It returns 0 if there is none, or the node finds a
// loss. As in Follower.noteMissed, a loss reaches to the end of the log.
func (w *pgWorld) follow(s *pgState, n *pgNode) (delivered uint8) {
	isSettled := n.settled == n.cursor
	switch {
	case n.cursor == s.last:
		return 0
	case n.cursor < s.evicted:
		missed := n.missed.missed(n.lostUpTo).Lose(uint64(max(n.lostUpTo, n.settled)), uint64(s.last))
		n.missed, n.lostUpTo, n.cursor = pgSetOf(missed), uint8(missed.AsOf), s.evicted
		n.row.unconfirmed = n.row.revision != 0
	default:
		delivered = w.retainedAfter(s, n.cursor)
		isSettled, n.cursor = isSettled && delivered == n.cursor+1, delivered
	}

	switch s.log[delivered] {
	case pgPut:
		n.row = pgRow{revision: delivered}
	case pgDelete:
		n.row = pgRow{}
		if n.lostUpTo != 0 && !n.hasSome {
			n.deletedAt = delivered
		}
	}
	if isSettled || n.cursor == s.last {
		n.settled = n.cursor
	}
	return delivered
}

// reached returns the revision that a wait for a node looks at.
func (w *pgWorld) reached(n *pgNode) uint8 {
	if !w.forge.awaitsOnlyCursor {
		return n.settled
	}
	return n.cursor
}

// narrow is Attempt.Narrow, with the log's first revision.
func (w *pgWorld) narrow(s *pgState, n *pgNode) {
	if n.missed != 0 && w.reached(n) >= n.lostUpTo {
		n.missed = pgSetOf(n.missed.missed(n.lostUpTo).EvictedUpTo(uint64(w.retainedAfter(s, s.evicted) - 1)))
	}
}

// begin is BeginAttempt, the peer's offer, BeginPass and RecordDeletes. Any unconfirmed row, also of another key, makes
// it list all.
func (w *pgWorld) begin(s *pgState, listsAll bool) {
	asOf := s.store.lostUpTo
	isOffered := s.peer.settled >= asOf || w.forge.peerIsBehind
	mayBegin := s.pass.phase == pgIdle && asOf != 0 && s.store.cursor >= asOf && isOffered
	if mayBegin && (listsAll || !s.store.row.unconfirmed) {
		s.pass = pgPass{phase: pgAsking, asOf: asOf, own: s.store.missed, theirs: s.peer.missed, listsAll: listsAll}
		s.pass.peerHasSome = s.peer.hasSome
		if !s.store.hasSome && !w.forge.takesNoDeletes {
			s.store.deletedAt = max(s.store.deletedAt, s.peer.deletedAt)
		}
	}
}

func (w *pgWorld) answer(s *pgState) {
	p := &s.pass
	hasSettled := s.peer.settled >= max(p.asOf, s.store.lostUpTo, s.deletesSince) || w.forge.peerIsBehind
	if p.phase != pgAsking || !hasSettled {
		return
	}
	p.phase, p.page = pgAnswered, pgNode{cursor: s.peer.cursor, settled: s.peer.settled}
	if p.listsAll || uint64(s.peer.row.revision) <= p.own.missed(p.asOf).UpTo([]string{""}) {
		p.page.row = s.peer.row
	}
}

// settle is Pass.Settle, up to the commit.
func (w *pgWorld) settle(s *pgState) {
	p := &s.pass
	if p.phase != pgAnswered || (w.reached(&s.store) < p.page.cursor && !w.forge.storeIsBehind) {
		return
	}

	p.page.row.unconfirmed = p.page.row.unconfirmed && !w.isAccounted(s, p.page.row)
	seen := kept.Seen{
		Own: s.store.row.state(), Peer: p.page.row.state(),
		PeerUnconfirmed: p.page.row.unconfirmed, ListsAll: p.listsAll,
		DeletedAt: uint64(s.store.deletedAt), OwnAccounted: w.isAccounted(s, s.store.row),
	}
	if !seen.Own.Present {
		seen.MissedPeers = p.own.missed(p.asOf).Revisions.Has(seen.Peer.Revision)
	} else if seen.Peer != seen.Own {
		theirs := p.theirs.missed(0)
		if !w.forge.trustsLaterRevisions {
			theirs = theirs.Lose(uint64(p.asOf), math.MaxUint64)
		}
		seen.PeerMissedOwn = theirs.Revisions.Has(seen.Own.Revision)
	}
	if w.forge.seen != nil {
		w.forge.seen(&seen)
	}

	p.phase, p.verdict, p.expected, p.page.cursor = pgDecided, kept.Settle(seen), s.store.row.revision, 0
	if p.verdict == kept.Leave {
		p.end(pgCommitted)
	}
}

// isAccounted is pageSettler.isAccounted.
func (w *pgWorld) isAccounted(s *pgState, row pgRow) bool {
	p, all := &s.pass, []string{""}
	hasAllDeletes := (!s.store.hasSome && !p.peerHasSome) || w.forge.trustsSomeDeletes
	own, theirs := p.own.missed(p.asOf), p.theirs.missed(0)
	left := own.Filled(all, all, theirs, uint64(p.asOf))
	mayAccount := hasAllDeletes && (s.store.lostUpTo <= p.asOf || w.forge.accountsAfterLoss)
	return mayAccount && row.revision != 0 && kept.Accounted(uint64(row.revision), own.Gaps, theirs.Gaps, left.Gaps, 0)
}

// end drops the page.
func (p *pgPass) end(next pgPhase) {
	p.phase, p.page, p.verdict, p.expected = next, pgNode{}, kept.Leave, 0
}

// commit is Follower.prepareInjected.
func (w *pgWorld) commit(s *pgState) {
	p, row := &s.pass, &s.store.row
	if p.phase != pgDecided {
		return
	}

	applies, askAgain := row.revision == p.expected || w.forge.ignoresRow, false
	if p.expected == 0 {
		asOf, since, deletedAt := uint64(p.page.settled), uint64(s.deletesSince), uint64(0)
		if s.sawDelete > s.deletesSince {
			deletedAt = uint64(s.sawDelete)
		}
		if w.forge.deletes != nil {
			w.forge.deletes(&since, &deletedAt)
		}
		var may bool
		may, askAgain = kept.MayTake(uint64(p.page.row.revision), asOf, since, deletedAt)
		applies = applies && may && protocol.AbsentRowMayBeSet(max(asOf, 1), since, deletedAt)
	}

	doubted := s.store.lostUpTo > p.page.settled && !w.forge.ignoresLoss
	switch {
	case !applies:
	case p.verdict == kept.Take:
		*row = pgRow{p.page.row.revision, doubted || (p.page.row.unconfirmed && !w.forge.dropsMark)}
	case p.verdict == kept.Remove:
		*row = pgRow{}
	case p.verdict == kept.Confirm && !doubted:
		row.unconfirmed = false
	}

	if askAgain && !w.forge.neverAsksAgain {
		p.end(pgAsking)
	} else {
		p.end(pgCommitted)
	}
}

// finish is Pass.Finish.
func (w *pgWorld) finish(s *pgState) {
	if s.pass.phase != pgCommitted {
		return
	}
	all, theirs, asOf := []string{""}, s.pass.theirs.missed(0), uint64(s.pass.asOf)
	if w.forge.filled != nil {
		w.forge.filled(&theirs, &asOf)
	}
	fill := kept.Missed.AfterPass
	if w.forge.fillsAfterLoss {
		fill = kept.Missed.Filled
	}
	s.store.missed = pgSetOf(fill(s.store.missed.missed(s.store.lostUpTo), all, all, theirs, asOf))
	s.store.hasSome = s.store.hasSome || s.pass.peerHasSome
	s.pass = pgPass{}
}
