package models

import (
	"slices"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Properties of the expiry models.
const (
	exCurrent  = "a mirrored row is removed only if its key has lost its value"
	exOutage   = "nothing expires while the server is away"
	exKept     = "any other row is removed only if it was deleted"
	exBehind   = "no row is ahead of the cursor"
	exDoubted  = "a kept row is right unless an audit is pending"
	exCovered  = "the pending audit reaches the last write of a kept row that is wrong"
	exMarked   = "a kept row that was deleted is marked, or an audit will mark it"
	exMarks    = "only kept rows are marked, and only while an audit is pending"
	exUndo     = "no change undoes a delete that was delivered"
	exComplete = "a complete log causes no doubt"
	exFirst    = "the first node starts"
	exAsked    = "a fold starts without the fleet's artifact only in mode continue"

	exEquals  = "mirrored rows come to equal the bucket, and a mirror has no doubt"
	exFollows = "a continuing fold comes to follow the log"
)

// Situations that a world must reach.
const (
	exSwept    = "a row past its deadline is swept although the first revision has not passed it"
	exReturned = "an older value returns"
	exHasMark  = "a row is marked"
	exStops    = "the fold stops"
)

// all reports whether f is true of every key of a kind.
func (w *exWorld) all(kind protocol.RowKind, f func(key uint8) bool) bool {
	for k := range uint8(len(w.kinds)) {
		if w.kinds[k] == kind && !f(k) {
			return false
		}
	}
	return true
}

func (s *exState) follows() bool { return s.phase == exWatching && s.cursor == s.last }

func (w *exWorld) properties() []modelcheck.Property[exState] {
	const mirrored, kept, unread = protocol.RowMirrored, protocol.RowKept, protocol.RowUnread
	// removals checks the rows that the fold removes by its own decision.
	removals := func(name string, right func(s *exState, key, row uint8) bool) modelcheck.Property[exState] {
		return modelcheck.Step(name, func(s exState, a exAction, after exState) bool {
			restored := a.verb == exStart && after.cursor != s.cursor
			for k, row := range s.rows {
				if row != 0 && after.rows[k] == 0 && a.verb != exDeliver && !restored && !right(&s, uint8(k), row) {
					return false
				}
			}
			return true
		})
	}
	all := []modelcheck.Property[exState]{
		removals(exCurrent, func(s *exState, k, row uint8) bool {
			return w.kinds[k] != mirrored || s.log[row].lapsed && s.value(k) != row
		}),
		removals(exOutage, func(s *exState, k, row uint8) bool { return !s.away || s.value(k) != row }),
		removals(exKept, func(s *exState, k, row uint8) bool {
			return w.kinds[k] == mirrored || slices.ContainsFunc(s.log[row:s.last+1], func(m exMessage) bool { return m.key == k && m.op == kv.OpDelete })
		}),
		modelcheck.Always(exBehind, func(s exState) bool { return slices.Max(s.rows[:]) <= s.cursor }),
		modelcheck.Always(exDoubted, func(s exState) bool {
			return !s.follows() || s.pending.Why != 0 || w.all(kept, func(k uint8) bool { return s.rows[k] == s.truth(k, exArtifact{cursor: s.last}) })
		}),
		modelcheck.Always(exCovered, func(s exState) bool {
			isCovered := func(k uint8) bool {
				truth := s.truth(k, exArtifact{cursor: s.last})
				return s.rows[k] == truth || uint64(truth) <= s.pending.At
			}
			return !s.follows() || s.pending.Why == 0 || w.all(kept, isCovered)
		}),
		modelcheck.Always(exMarked, func(s exState) bool {
			return !s.follows() || s.unmarked != 0 ||
				w.all(kept, func(k uint8) bool { return s.rows[k] == 0 || s.marks[k] || s.truth(k, exArtifact{cursor: s.last}) != 0 })
		}),
		modelcheck.Always(exMarks, func(s exState) bool {
			plain := func(k uint8) bool { return !s.marks[k] }
			return w.all(mirrored, plain) && w.all(unread, plain) && (s.pending.Why != 0 || w.all(kept, plain))
		}),
		modelcheck.Step(exUndo, func(s exState, a exAction, after exState) bool {
			for k, row := range after.rows {
				if a.verb == exCommit && row != 0 && row < s.deleted[k] {
					return false
				}
			}
			return true
		}),
		modelcheck.Always(exComplete, func(s exState) bool { return !s.complete() || !s.follows() || s.pending.Why == 0 }),
	}
	mirror, continues := !w.has(kept), w.mode == protocol.RepairContinue
	if !mirror && !continues {
		all = append(all,
			modelcheck.Always(exFirst, func(s exState) bool { return s.phase != exStopped || s.cursor != 0 || s.artifact.cursor != 0 }),
			modelcheck.Step(exAsked, func(s exState, a exAction, after exState) bool {
				return a.verb != exStart || after.phase != exListed || s.artifact.cursor == 0
			}))
	}
	if w.has(mirrored) && (mirror || continues) {
		all = append(all, modelcheck.FairEventually(exEquals, func(s exState) bool {
			return s.follows() && (!mirror || s.pending.Why == 0) && w.all(mirrored, func(k uint8) bool { return s.rows[k] == s.value(k) })
		}))
	}
	if continues {
		all = append(all, modelcheck.FairEventually(exFollows, func(s exState) bool { return s.follows() && s.unmarked == 0 }))
	}
	for _, name := range w.reaches {
		all = append(all, modelcheck.Sometimes(name, exSituations[name]))
	}
	return all
}

var exSituations = map[string]func(exState) bool{
	exSwept:    func(s exState) bool { c := s.job.changes[1]; return c.set && c.to == 0 && c.from > s.first() },
	exReturned: func(s exState) bool { c := s.job.changes[0]; return c.to != 0 && c.to < c.from },
	exHasMark:  func(s exState) bool { return s.marks[0] },
	exStops:    func(s exState) bool { return s.phase == exStopped },
}

var (
	exMirror = []protocol.RowKind{protocol.RowMirrored, protocol.RowMirrored}
	exKeeps  = []protocol.RowKind{protocol.RowKept, protocol.RowKept}

	exByAge    = exWorld{name: "mirror by age", kinds: exMirror, writes: 3, maxAge: true}
	exBySize   = exWorld{name: "mirror by size", kinds: []protocol.RowKind{protocol.RowMirrored, protocol.RowUnread}, writes: 4, limit: true, outages: true}
	exRelists  = exWorld{name: "mirror that re-lists", kinds: exBySize.kinds, writes: 4, limit: true, expires: true}
	exByTTL    = exWorld{name: "mirror by TTL", kinds: exMirror, writes: 3, ttls: true, outages: true, reaches: []string{exSwept}}
	exByMarker = exWorld{name: "mirror with markers", kinds: exMirror, writes: 2, ttls: true, markers: true, outages: true}
	exPinned   = exWorld{name: "mirror with a pinned start", kinds: exMirror, writes: 3, maxAge: true, ttls: true, reaches: []string{exSwept}}
	exHistory  = exWorld{name: "mirror with history", kinds: exMirror[:1], writes: 3, ttls: true, history: true, reaches: []string{exReturned}}
	exMixed    = exWorld{
		name: "all kinds of rows", kinds: []protocol.RowKind{protocol.RowKept, protocol.RowMirrored, protocol.RowUnread}, writes: 3, limit: true,
		mode: protocol.RepairContinue, source: true, exports: true, reaches: []string{exHasMark},
	}
	exAlone = exWorld{
		name: "continue by TTL", kinds: exMixed.kinds[:2], writes: 3, ttls: true, mode: protocol.RepairContinue, reaches: []string{exHasMark},
	}
	exRestores = exWorld{
		name: "continue and restore", kinds: exKeeps, writes: 4, limit: true, mode: protocol.RepairContinue, source: true, exports: true,
		reaches: []string{exHasMark},
	}
	exDoubts = exWorld{
		name: "artifacts with doubts", kinds: exKeeps, writes: 3, limit: true, mode: protocol.RepairContinue, source: true, exports: true, doubts: true,
	}
	exAgedOut = exWorld{
		name: "continue with markers", kinds: exKeeps, writes: 2, limit: true, markers: true, mode: protocol.RepairContinue, source: true, exports: true,
	}
	exGaps = exWorld{
		name: "ordinary gaps", kinds: exKeeps, writes: 4, limit: true, unsealed: true, mode: protocol.RepairContinue, source: true, exports: true,
	}
	exAuto = exWorld{name: "first node", kinds: exKeeps, writes: 3, limit: true, source: true, exports: true, reaches: []string{exStops}}
)

func expiryModels() (all []modelcheck.Case) {
	for _, w := range []exWorld{exByAge, exBySize, exRelists, exByTTL, exByMarker, exPinned, exHistory, exMixed, exAlone, exRestores, exDoubts, exAgedOut, exGaps, exAuto} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	for _, w := range []exWorld{exByTTL, exByMarker, exPinned, exHistory, exAlone, exDoubts, exAgedOut} {
		w.name, w.writes = w.name+", one more write", w.writes+1
		all = append(all, modelcheck.DeepCaseOf(w.model(), modelcheck.Options{}))
	}
	return all
}

func expiryMutations() (all []modelcheck.Mutation) {
	// Each is checked by its property alone.
	add := func(name string, w exWorld, property string, forge exForge) {
		w.forge = forge
		m := w.model()
		m.Properties = slices.DeleteFunc(m.Properties, func(p modelcheck.Property[exState]) bool { return p.Name != property })
		all = append(all, modelcheck.MutationOf("expiry/"+name, m, modelcheck.Options{}, property, 25))
	}
	type (
		seen = protocol.RowSeen
		kind = protocol.RowKind
		plan = protocol.PlanInput
	)
	small := func(w exWorld, writes uint8) exWorld { w.writes = writes; return w }

	add("a mirror's expired cursor is refused", exRelists, exEquals, exForge{noMirror: true})
	add("a mirror's audit is unproven", small(exByTTL, 2), exEquals, exForge{noMirror: true})
	add("a gap causes no audit", exPinned, exEquals, exForge{noGapAudit: true})

	add("the sweep does not wait for the last revision", exBySize, exCurrent, exForge{seen: func(s *seen) { s.Applied = s.Last }})
	add("a skip after the reading is ignored", exBySize, exCurrent, exForge{skips: func(_, skipped *uint64) { *skipped = 0 }})
	add("the row at the first revision is swept", exBySize, exCurrent, exForge{seen: func(s *seen) { s.First++ }})
	add("the first revision is not read", exBySize, exEquals, exForge{seen: func(s *seen) { s.First = 0 }})
	add("deadlines are not read", small(exByTTL, 2), exEquals, exForge{seen: func(s *seen) { s.TTLs = false }})
	add("deadlines count without TTLs", exByAge, exCurrent, exForge{seen: func(s *seen) { s.TTLs = true }})
	add("the server gets no grace", exByTTL, exCurrent, exForge{seen: func(s *seen) { s.Now += protocol.ExpiryGrace }})
	add("the node's clock counts", exByTTL, exOutage, exForge{ownClock: true})
	add("a sweep removes a row that was written since", exBySize, exCurrent, exForge{noExpect: true})
	add("a deadline leaves out the TTL", small(exByTTL, 2), exEquals, exForge{deadline: func(ttl, _ *int64) { *ttl = 0 }})
	add("a deadline leaves out the age limit", small(exPinned, 2), exEquals, exForge{deadline: func(_, maxAge *int64) { *maxAge = 0 }})
	add("a permanent message has a deadline", exPinned, exCurrent, exForge{deadline: func(ttl, _ *int64) { *ttl = 0 }})

	add("no older value is expected", exHistory, exCurrent, exForge{retention: func(r *kv.Retention) { r.History = false }})
	add("an older value is not taken", exHistory, exCurrent, exForge{reread: func(isValue *bool, _ *uint64) { *isValue = false }})
	add("a value is taken before its delivery", exHistory, exBehind, exForge{reread: func(_ *bool, applied *uint64) { *applied = exRevs }})
	add("an older value undoes a delete", exHistory, exUndo, exForge{absent: func(_, deletedAt *uint64) { *deletedAt = 0 }})

	add("every unlisted row is aged out", exMixed, exKept, exForge{unlisted: func(k *kind, _ *bool) { *k = protocol.RowMirrored }})
	add("a mirror drops the keys of no table", exRelists, exKept, exForge{unlisted: func(k *kind, _ *bool) { *k = protocol.RowMirrored }})
	add("every unlisted row is marked", exMixed, exMarks, exForge{unlisted: func(k *kind, _ *bool) { *k = protocol.RowKept }})
	add("no row is marked", exMixed, exMarked, exForge{unlisted: func(_ *kind, mark *bool) { *mark = false }})
	add("a skipped eviction is not reported", exMixed, exDoubted, exForge{noSkipped: true})

	add("a gap behind a re-list marks nothing", exRestores, exMarked, exForge{noRelistGap: true})
	add("a second loss leaves the pending audit at the first", exRestores, exCovered, exForge{moves: func(_, loss *bool) { *loss = false }})

	add("continue stops like auto", small(exRestores, 3), exFollows, exForge{plan: func(p *plan) { p.Mode = protocol.RepairAuto }})
	add("a source without an artifact stops the fold", small(exRestores, 3), exFollows, exForge{plan: func(p *plan) { p.Tried = false }})
	add("auto continues", exAuto, exAsked, exForge{plan: func(p *plan) { p.Mode = protocol.RepairContinue }})
	add("the first node waits for an artifact", exAuto, exFirst, exForge{firstNode: func(_ *bool, _ *uint64, n *int) { *n = 1 }})
	add("every new node is the first", exAuto, exAsked, exForge{firstNode: func(_ *bool, _ *uint64, n *int) { *n = 0 }})
	add("a node with rows is the first", exAuto, exMarked, exForge{firstNode: func(hasData *bool, cursor *uint64, _ *int) { *hasData, *cursor = false, 0 }})
	add("no log is complete", exAlone, exComplete, exForge{retention: func(r *kv.Retention) { r.Complete = false }})
	add("every log is complete", exAlone, exKept, exForge{retention: func(r *kv.Retention) { r.Complete = true }})

	return all
}
