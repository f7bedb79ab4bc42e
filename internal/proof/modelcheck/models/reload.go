package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/node/storedir"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The reload model has one row, a log that can lose it in every way, a peer that may export it, and a node whose store is
// damaged at any time. The tests of package storedir cover a crash while the files are moved.

type reloadState struct {
	inLog, inArtifact bool // where the row is, besides the store

	down, gone bool
	identity   protocol.LogAnswer
	empty      bool // the log has no message
	showsLimit bool // the log's state shows an eviction

	mirror, permitted   bool
	transient, creates  bool // its writer writes the row again; the node may create the bucket
	sawEviction         bool // the store's cursor records one
	damaged, originLost bool
	replaced, lost      bool // the store was set aside; with the only copy
}

type reloadAction string

const (
	reloadKeeps = "the only copy of a row is not set aside"
	reloadHeals = "a damaged store is replaced once its rows can be loaded"
)

// dispensable reports whether a new store would get the row, or a sound one would drop it too.
func (s reloadState) dispensable() bool {
	if s.down || s.gone {
		return !s.down && s.transient && s.creates
	}
	if s.identity.Changed() {
		return s.permitted || s.transient
	}
	if s.transient && !s.sawEviction && !s.showsLimit {
		return true
	}
	return s.inLog || (s.sawEviction || s.showsLimit) && (s.mirror || s.inArtifact)
}

func (s reloadState) seen() storedir.Seen {
	seen := storedir.Seen{
		Answered: !s.down, Exists: !s.gone, OriginKnown: !s.originLost, Permitted: s.permitted, Mirror: s.mirror,
		Evicted: s.showsLimit || s.sawEviction, Artifact: s.inArtifact, Emptied: s.empty, Creates: s.creates,
	}
	if !s.originLost {
		seen.Identity, seen.Transient = s.identity, s.transient
	}
	return seen
}

func (s reloadState) next(a reloadAction, forge func(reloadState, *storedir.Seen)) (reloadState, bool) {
	before := s
	switch a {
	case "outage":
		s.down = !s.down
	case "delete":
		s.gone, s.inLog = true, false
	case "re-create":
		s.gone, s.inLog, s.identity, s.permitted = false, false, protocol.LogReplaced, false
	case "rewind":
		s.inLog, s.identity, s.permitted = false, protocol.LogRewound, false
	case "purge":
		s.inLog, s.empty = false, true
	case "evict":
		s.inLog, s.showsLimit, s.sawEviction = false, true, s.sawEviction || !s.damaged
	case "remove the limit": // an eviction that leaves no trace at all looks like a delete, to a sound store too
		s.showsLimit = s.showsLimit && !s.sawEviction
	case "export":
		s.inArtifact = true
	case "permit":
		s.permitted = true
	case "damage":
		s.damaged = true
	case "damage all":
		s.damaged, s.originLost = true, true
	case "start":
		seen := s.seen()
		forge(s, &seen)
		if s.damaged && storedir.Decide(seen) == storedir.Reload {
			s.replaced, s.lost = true, !s.dispensable()
		}
	}
	return s, s != before && !before.replaced
}

func reloadModel(forge func(reloadState, *storedir.Seen)) modelcheck.Model[reloadState, reloadAction] {
	return modelcheck.Model[reloadState, reloadAction]{
		Name: "reload",
		Init: []reloadState{
			{inLog: true, identity: protocol.LogSame, creates: true},
			{inLog: true, identity: protocol.LogSame, mirror: true},
			{inLog: true, identity: protocol.LogSame, transient: true},
			{inLog: true, identity: protocol.LogSame, transient: true, creates: true},
		},
		Actions: func(_ reloadState, out []reloadAction) []reloadAction {
			return append(out, "outage", "delete", "re-create", "rewind", "purge", "evict", "remove the limit", "export", "permit", "damage", "damage all", "start")
		},
		Next:   func(s reloadState, a reloadAction) (reloadState, bool) { return s.next(a, forge) },
		Encode: func(s reloadState, out []byte) []byte { return fmt.Append(out, s) },
		Fair:   func(a reloadAction) bool { return a == "start" },
		Properties: []modelcheck.Property[reloadState]{
			modelcheck.Always(reloadKeeps, func(s reloadState) bool { return !s.lost }),
			modelcheck.FairEventually(reloadHeals, func(s reloadState) bool { return s.replaced || !s.damaged || s.originLost || !s.dispensable() }),
		},
	}
}

func reloadModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(reloadModel(func(reloadState, *storedir.Seen) {}), modelcheck.Options{})}
}

func reloadMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge func(reloadState, *storedir.Seen)) {
		all = append(all, modelcheck.MutationOf("reload/"+name, reloadModel(forge), modelcheck.Options{}, property, 10))
	}
	add("no answer is needed", reloadKeeps, func(_ reloadState, s *storedir.Seen) { s.Answered = true })
	add("a missing bucket is accepted", reloadKeeps, func(_ reloadState, s *storedir.Seen) { s.Exists = true })
	add("an unknown origin is trusted", reloadKeeps, func(_ reloadState, s *storedir.Seen) { s.OriginKnown = true })
	add("the log is not compared", reloadKeeps, func(_ reloadState, s *storedir.Seen) { s.Identity = protocol.LogSame })
	add("the cursor's eviction is ignored", reloadKeeps, func(w reloadState, s *storedir.Seen) { s.Evicted = w.showsLimit })
	add("the log's eviction is ignored", reloadKeeps, func(w reloadState, s *storedir.Seen) { s.Evicted = w.sawEviction })
	add("a purge is ignored", reloadKeeps, func(_ reloadState, s *storedir.Seen) { s.Emptied = false })
	add("no peer is asked", reloadHeals, func(_ reloadState, s *storedir.Seen) { s.Artifact = false })
	add("a mirror needs evicted rows", reloadHeals, func(_ reloadState, s *storedir.Seen) { s.Mirror = false })
	add("the permit is not read", reloadHeals, func(_ reloadState, s *storedir.Seen) { s.Permitted = false })
	add("every row counts as transient", reloadKeeps, func(_ reloadState, s *storedir.Seen) { s.Transient = true })
	add("transient rows need a permit", reloadHeals, func(_ reloadState, s *storedir.Seen) { s.Transient = false })
	return all
}
