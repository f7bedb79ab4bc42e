package models

import (
	"fmt"
	"math"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// This file has the properties, the worlds and the mutations of the pages model.

const (
	pgFills     = "a finished pass leaves no row missing or stale that the peer knows"
	pgConfirms  = "a finished pass confirms a row that the peer does not doubt"
	pgHeals     = "a finished pass leaves no doubt if the two nodes have together received each update"
	pgKeeps     = "a page removes only a row that was deleted"
	pgForwards  = "a row never goes back to an earlier value"
	pgStaysGone = "a row that the store saw deleted stays away, unless neither node can know that"
	pgDoubts    = "a stale row is unconfirmed"
	pgMissed    = "the store has the key's last write, or counts it as missed"
	// A node that asks the store relies on this one when it removes its own row.
	pgMissedAll = "the store has each write or a later one, or counts it as missed"
)

// pgIsFilled is pgFills. A peer knows of a delete only if it has also received the put that the store has.
func pgIsFilled(s *pgState) bool {
	last, row := s.lastWrite(s.last), s.store.row.revision
	if last > s.pass.asOf || row == s.peer.row.revision {
		return true
	}
	if s.log[last] == pgPut {
		return s.peer.row.revision != last
	}
	return row == 0 || s.peer.row.revision != 0 || s.pass.theirs.has(row)
}

// pgIsHealed is pgHeals. pgDoubts and pgMissed then say that the row is right.
func pgIsHealed(s *pgState) bool {
	p, row := &s.pass, s.store.row
	hasAllDeletes := !s.store.hasSome && !p.peerHasSome
	isFollowedByGap := (p.own|p.theirs)>>row.revision != 0
	isCurrent := s.store.lostUpTo == p.asOf
	return p.own&p.theirs != 0 || !hasAllDeletes || !isFollowedByGap || !isCurrent || !row.unconfirmed
}

// pgIsRevived reports whether the store has a row that it saw deleted.
func pgIsRevived(s pgState) bool {
	return s.store.row.revision != 0 && s.store.row.revision < s.sawDelete
}

// pgMayRevive is the exception of pgStaysGone. A store keeps no tombstones. If it may have missed the put and has
// forgotten the delete, and the peer has missed the delete, then the row looks like any other that the peer doubts.
func pgMayRevive(s *pgState) bool {
	row := s.store.row
	return row.unconfirmed && row.revision <= s.store.lostUpTo && s.sawDelete <= s.deletesSince
}

// pgAccountsFor reports whether the store has, or counts as missed, each settled write from a revision on. If each node
// has missed one of a put and its delete, neither can tell that the row is gone. It then stays unconfirmed, although no
// revision counts as missed.
func pgAccountsFor(s *pgState, from uint8) bool {
	row := s.store.row
	for r := max(from, row.revision+1); r <= s.store.settled; r++ {
		mayBeGone := s.isDeletedAfter(r-1) && (row.revision == 0 || row.unconfirmed)
		if s.log[r] != pgOther && !s.store.missed.has(r) && !mayBeGone {
			return false
		}
	}
	return true
}

func (w pgWorld) properties() []modelcheck.Property[pgState] {
	atFinish := func(name string, holds func(*pgState) bool) modelcheck.Property[pgState] {
		return modelcheck.Always(name, func(s pgState) bool { return s.pass.phase != pgCommitted || holds(&s) })
	}
	decides := func(name string, v kept.Verdict) modelcheck.Property[pgState] {
		return modelcheck.Sometimes(name, func(s pgState) bool { return s.pass.verdict == v })
	}
	all := []modelcheck.Property[pgState]{
		atFinish(pgFills, pgIsFilled),
		atFinish(pgConfirms, func(s *pgState) bool {
			isVouchedFor := s.peer.row == pgRow{revision: s.store.row.revision} && s.store.lostUpTo == s.pass.asOf
			return !isVouchedFor || !s.store.row.unconfirmed
		}),
		atFinish(pgHeals, pgIsHealed),
		modelcheck.Step(pgKeeps, func(s pgState, a pgAction, after pgState) bool {
			row := s.store.row.revision
			return a != pgCommits || row == 0 || after.store.row.revision != 0 || s.isDeletedAfter(row)
		}),
		modelcheck.Step(pgForwards, func(s pgState, a pgAction, after pgState) bool {
			return a == pgSwaps || after.store.row.revision == 0 || after.store.row.revision >= s.store.row.revision
		}),
		modelcheck.Always(pgStaysGone, func(s pgState) bool { return !pgIsRevived(s) || pgMayRevive(&s) }),
		modelcheck.Always(pgDoubts, func(s pgState) bool {
			row := s.store.row
			return row.revision == 0 || row.unconfirmed || row.revision >= s.lastWrite(s.store.settled)
		}),
		modelcheck.Always(pgMissed, func(s pgState) bool { return pgAccountsFor(&s, s.lastWrite(s.last)) }),
		decides("a row is taken", kept.Take),
		decides("a row is removed", kept.Remove),
		decides("a row is confirmed", kept.Confirm),
		modelcheck.Sometimes("a row comes back as unconfirmed", pgIsRevived),
		modelcheck.Sometimes("the store has a later loss during a pass", func(s pgState) bool {
			return s.pass.phase == pgDecided && s.store.lostUpTo > s.pass.page.settled
		}),
	}
	return append(all, modelcheck.Always(pgMissedAll, func(s pgState) bool { return pgAccountsFor(&s, 1) }))
}

func (n pgNode) appendTo(out []byte) []byte {
	out = append(out, n.cursor, n.settled, n.row.revision, uint8(n.missed), n.lostUpTo, n.deletedAt)
	return append(out, flags(n.row.unconfirmed, n.hasSome))
}

func pgEncode(s pgState, out []byte) []byte {
	for _, write := range s.log {
		out = append(out, uint8(write))
	}
	p := s.pass
	out = append(out, s.last, s.evicted, s.sawDelete, s.deletesSince)
	out = append(out, uint8(p.phase), p.asOf, uint8(p.own), uint8(p.theirs), uint8(p.verdict), p.expected)
	out = append(out, flags(p.listsAll, p.peerHasSome))
	return p.page.appendTo(s.peer.appendTo(s.store.appendTo(out)))
}

func (n pgNode) String() string {
	return fmt.Sprintf("row %+v, cursor %d, settled %d, missed %v", n.row, n.cursor, n.settled, n.missed)
}

func (s pgState) String() string {
	return fmt.Sprintf("last %d, evicted %d; store: %v; peer: %v", s.last, s.evicted, s.store, s.peer)
}

func (w pgWorld) model() modelcheck.Model[pgState, pgAction] {
	return modelcheck.Model[pgState, pgAction]{
		Name:       "pages/" + w.name,
		Init:       []pgState{{}},
		Actions:    func(_ pgState, out []pgAction) []pgAction { return append(out, pgActions...) },
		Next:       w.next,
		Encode:     pgEncode,
		Properties: w.properties(),
	}
}

var (
	pgHistory    = pgWorld{name: "history", revisions: 3}
	pgOverwrites = pgWorld{name: "overwrites", revisions: 4, overwrites: true}
)

func pageModels() []modelcheck.Case {
	deep := modelcheck.Options{MaxStates: 25_000_000}
	return []modelcheck.Case{
		modelcheck.CaseOf(pgHistory.model(), modelcheck.Options{}),
		modelcheck.DeepCaseOf(pgOverwrites.model(), deep),
	}
}

func pageMutations() (all []modelcheck.Mutation) {
	addTo := func(w pgWorld, name, property string, forge pgForge) {
		w.forge = forge
		all = append(all, modelcheck.MutationOf("pages/"+name, w.model(), modelcheck.Options{}, property, 20))
	}
	add := func(name, property string, forge pgForge) { addTo(pgHistory, name, property, forge) }
	seen := func(name, property string, forge func(*kept.Seen)) { add(name, property, pgForge{seen: forge}) }

	seen("an absent row counts as deleted", pgFills, func(s *kept.Seen) { s.MissedPeers = false })
	seen("an absent row counts as missed", pgStaysGone, func(s *kept.Seen) { s.MissedPeers = true })
	seen("no page lists all rows", pgFills, func(s *kept.Seen) { s.ListsAll = false })
	seen("every page lists all rows", pgKeeps, func(s *kept.Seen) { s.ListsAll = true })
	seen("the peer has missed nothing", pgKeeps, func(s *kept.Seen) { s.PeerMissedOwn = false })
	seen("the peer doubts no row", pgDoubts, func(s *kept.Seen) { s.PeerUnconfirmed = false })
	seen("the peer doubts every row", pgConfirms, func(s *kept.Seen) { s.PeerUnconfirmed = true })
	seen("the peer's row is never newer", pgFills, func(s *kept.Seen) { s.Own.Revision = math.MaxUint64 })
	seen("the peer's row is always newer", pgForwards, func(s *kept.Seen) { s.Peer.Revision = math.MaxUint64 })

	seen("no delete is recorded", pgDoubts, func(s *kept.Seen) { s.DeletedAt = 0 })
	seen("no row is accounted for", pgHeals, func(s *kept.Seen) { s.OwnAccounted = false })
	add("the peer's deletes are not taken", pgDoubts, pgForge{takesNoDeletes: true})
	add("a row is accounted for after a later loss", pgDoubts, pgForge{accountsAfterLoss: true})
	add("some deletes count as all", pgDoubts, pgForge{trustsSomeDeletes: true})

	add("deletes are not remembered", pgStaysGone, pgForge{deletes: func(_, deletedAt *uint64) { *deletedAt = 0 }})
	add("forgetting goes unnoticed", pgStaysGone, pgForge{deletes: func(since, _ *uint64) { *since = 0 }})
	add("a skipped row counts as received", pgFills, pgForge{neverAsksAgain: true})
	add("the peer answers before it has settled", pgMissed, pgForge{peerIsBehind: true})
	add("the offer holds for later revisions", pgKeeps, pgForge{trustsLaterRevisions: true})
	add("a change applies to a row that has changed", pgForwards, pgForge{ignoresRow: true})
	add("a later loss casts no doubt on a page", pgDoubts, pgForge{ignoresLoss: true})
	add("a row is taken without its mark", pgDoubts, pgForge{dropsMark: true})

	add("a pass fills what the peer has missed", pgMissed, pgForge{filled: func(theirs *kept.Missed, _ *uint64) {
		*theirs = kept.Missed{}
	}})
	add("a pass fills a later loss", pgMissed, pgForge{filled: func(_ *kept.Missed, asOf *uint64) {
		*asOf = math.MaxUint64
	}})

	shorter := pgOverwrites
	shorter.revisions = 3
	addTo(shorter, "the store does not wait for the page's cursor", pgMissedAll, pgForge{storeIsBehind: true})
	addTo(shorter, "a pass fills although the store has had a later loss", pgMissedAll, pgForge{fillsAfterLoss: true})
	addTo(pgOverwrites, "the store waits only for its cursor", pgMissedAll, pgForge{awaitsOnlyCursor: true})
	return all
}
