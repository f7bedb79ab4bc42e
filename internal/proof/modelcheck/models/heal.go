package models

import (
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The fleet's permit model has a log that is written, rewound and re-created, an operator who issues a permit at any time, and
// a fold that looks at any time. Each write has its own time, and the permit is never removed.

const fleetPermitBound = 3 // writes in a log, and logs

type fleetPermitState struct {
	settle.PermitSeen
	now int64
	// log and fold hold the time of each revision, as the log has it and as the fold has applied it.
	log, fold [fleetPermitBound]int64
	// Since the permit was issued, the log was re-created or rewound, and the fold was equal to the log.
	changed, caughtUp bool
	// waiting is true if the fold was stopped when the permit was issued, and has not adopted a log since.
	waiting bool
}

const (
	fleetPermitSeenLog = "only the log that the operator saw is adopted, and no shorter one"
	fleetPermitOnce    = "a fold that has caught up since the permit does not use it"
	fleetPermitWorks   = "a fold that was stopped can adopt the log, however late it looks"
)

func (s fleetPermitState) stopped() bool {
	return s.Fold.Log != s.Log.Log || s.Fold.Revision > 0 && s.fold[s.Fold.Revision-1] != s.log[s.Fold.Revision-1]
}

func (s fleetPermitState) lastWritten() int64 {
	if s.Log.Revision == 0 {
		return 0
	}
	return s.log[s.Log.Revision-1]
}

func fleetPermitModel(forge func(*settle.PermitSeen)) modelcheck.Model[fleetPermitState, permitAction] {
	applies := func(s fleetPermitState) bool {
		stopped := s.stopped()
		s.FoldWritten, s.LogWritten = s.Written, s.lastWritten()
		forge(&s.PermitSeen)
		return stopped && settle.PermitApplies(s.PermitSeen)
	}
	var start fleetPermitState
	start.Fold.Log, start.Log.Log = 1, 1
	return modelcheck.Model[fleetPermitState, permitAction]{
		Name: "fleet permit", Init: []fleetPermitState{start},
		Actions: func(_ fleetPermitState, out []permitAction) []permitAction {
			return append(out, "write", "rewind", "re-create", "follow", "permit", "adopt")
		},
		Next:   func(s fleetPermitState, a permitAction) (fleetPermitState, bool) { return s.next(a, applies(s)) },
		Encode: func(s fleetPermitState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[fleetPermitState]{
			modelcheck.Always(fleetPermitSeenLog, func(s fleetPermitState) bool {
				return !applies(s) || s.Log.Log == s.To.Log && s.Log.Revision >= s.To.Revision
			}),
			modelcheck.Always(fleetPermitOnce, func(s fleetPermitState) bool { return !applies(s) || !s.caughtUp }),
			modelcheck.Always(fleetPermitWorks, func(s fleetPermitState) bool {
				return applies(s) || !s.waiting || s.changed
			}),
		},
	}
}

func (s fleetPermitState) next(a permitAction, applies bool) (fleetPermitState, bool) {
	switch end := s.Log.Revision; {
	case a == "write" && end < fleetPermitBound && s.now <= fleetPermitBound:
		s.now++
		s.log[end], s.Log.Revision = s.now, end+1
	case a == "rewind" && end > 0:
		s.log[end-1], s.Log.Revision, s.changed = 0, end-1, true
	case a == "re-create" && s.Log.Log < fleetPermitBound:
		s.Log, s.log, s.changed = protocol.Position{Log: s.Log.Log + 1}, [fleetPermitBound]int64{}, true
	case a == "permit":
		s.To, s.Issued, s.changed, s.caughtUp, s.waiting = s.Log, s.now, false, false, s.stopped()
		s.ToWritten = s.lastWritten()
	case a == "follow" && !s.stopped(), a == "adopt" && applies:
		s.Fold, s.fold, s.Written, s.waiting = s.Log, s.log, 0, false
		s.caughtUp = !s.changed
		if end > 0 {
			s.Written = s.log[end-1]
		}
	default:
		return s, false
	}
	return s, true
}

// The peers model has one row, which is written at revision 1 and may be deleted, in a log that evicts. Nodes start, go
// down, miss updates, export and restore. A node without a usable artifact goes on with a doubt, until a whole node
// fills it.

type peer struct {
	started, down bool
	// away is true if the node has missed an evicted update, and needs a repair.
	away        bool
	row, marked bool
	doubt       uint64
	// skipped is true if the node went on although the artifact was ahead of it, and no peer has filled it since.
	skipped bool
	// cursor is where the node went down.
	cursor uint64
}

type peersState struct {
	// last is the log's end. From revision 2 on the log has lost the row.
	last  uint64
	nodes [2]peer
	// artifact is the newest one: a copy of its exporter at revision at.
	artifact peer
	at       uint64
	// lost is set when a restore deletes the row, and overwritten when an artifact without it replaces a whole one.
	lost, overwritten bool
	// deleted is set by the row's delete. marker is kv.OpDelete from then until the next eviction.
	deleted bool
	marker  kv.Op
}

type peersAction struct {
	do   string
	node int
}

// peersRules are the functions under test.
type peersRules struct {
	ignoresSkip bool
	improves    func(own, artifact uint64, usable bool) bool
	unseen      func(row uint64, unconfirmed bool, fold, artifact uint64) bool
	// keepsOwn is for a doubtful row of the node, and keepsExported for one of the artifact.
	keepsOwn, keepsExported func(last kv.Op) bool
}

const (
	peersKeepRows   = "a restore does not remove a row that nobody deleted"
	peersMarkerWins = "no node runs with a row whose delete marker is in the log"
	peersKeepWhole  = "an artifact without the row replaces no whole one that is usable, or was skipped"
	peersStayUseful = "while a node runs that has skipped nothing, it can replace an unusable artifact"
)

func (p peer) runs() bool { return p.started && !p.down && !p.away }

func (s peersState) usable() bool { return s.at == s.last }

func (r peersRules) mayExport(s peersState, i int) bool {
	own := s.nodes[i]
	return own.runs() && (!own.skipped || r.ignoresSkip) && r.improves(own.doubt, s.artifact.doubt, s.usable())
}

// advance appends a message and evicts all earlier ones. marker is kv.OpDelete for the row's delete, and 0 for another key.
func (s *peersState) advance(marker kv.Op) {
	s.last, s.marker = s.last+1, marker
	for i := range s.nodes {
		n := &s.nodes[i]
		n.away = n.away || n.down
		if n.runs() {
			n.cursor = s.last
		}
		if n.runs() && marker != 0 {
			n.row, n.marked = false, false
		}
	}
}

func (r peersRules) next(s peersState, a peersAction) (peersState, bool) {
	switch n := &s.nodes[a.node]; {
	case a.do == "evict" && a.node == 0 && s.last < 4:
		s.advance(0)
	case a.do == "delete" && a.node == 0 && s.last < 4 && !s.deleted:
		s.deleted = true
		s.advance(kv.OpDelete)
	case a.do == "export by an earlier release" && a.node == 0 && s.marker != 0:
		s.artifact, s.at = peer{started: true, row: true, marked: true, doubt: s.last}, s.last
	case a.do == "up or down" && n.started:
		n.down = !n.down
	case a.do == "start" && !n.started && s.last == 1:
		*n = peer{started: true, row: true, cursor: 1}
	case a.do == "go on" && !n.down && s.last > 1 && (!n.started || n.away): // also if the artifact does not fit its schema
		row := n.row && s.marker == 0
		skipped := n.skipped || s.at > n.cursor
		*n = peer{started: true, row: row, marked: row, doubt: s.last, skipped: skipped, cursor: s.last}
	case a.do == "fill" && n.runs() && s.nodes[1-a.node].runs() && s.nodes[1-a.node].doubt == 0:
		*n = s.nodes[1-a.node]
	case a.do == "restore" && !n.down && s.usable() && (!n.started || n.away):
		was := *n
		*n = s.artifact
		n.skipped, n.cursor = false, s.last
		if was.row && !n.row {
			n.row = r.unseen(1, was.marked, was.doubt, s.artifact.doubt) && r.keepsOwn(s.marker)
			n.marked = n.row
		} else if n.marked && !r.keepsExported(s.marker) {
			n.row, n.marked = false, false
		}
		s.lost = was.row && !n.row && !s.deleted
	case a.do == "export" && r.mayExport(s, a.node):
		s.overwritten = !n.row && s.artifact.row && s.artifact.doubt == 0 && (s.usable() || n.skipped)
		s.artifact, s.at = *n, s.last
	default:
		return s, false
	}
	return s, true
}

func peersModel(forge func(*peersRules)) modelcheck.Model[peersState, peersAction] {
	r := peersRules{false, protocol.ExportImproves, protocol.RowUnseenByExporter, bucket.KeepsDoubtfulRow, bucket.KeepsDoubtfulRow}
	forge(&r)
	return modelcheck.Model[peersState, peersAction]{
		Name: "peers", Init: []peersState{{last: 1}},
		Actions: func(s peersState, out []peersAction) []peersAction {
			for i := range s.nodes {
				for _, do := range []string{"evict", "up or down", "start", "go on", "fill", "restore", "export", "delete", "export by an earlier release"} {
					out = append(out, peersAction{do, i})
				}
			}
			return out
		},
		Next:   r.next,
		Encode: func(s peersState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[peersState]{
			modelcheck.Always(peersKeepRows, func(s peersState) bool { return !s.lost }),
			modelcheck.Always(peersKeepWhole, func(s peersState) bool { return !s.overwritten || s.deleted }),
			modelcheck.Always(peersMarkerWins, func(s peersState) bool {
				return s.marker == 0 || !slices.ContainsFunc(s.nodes[:], func(n peer) bool { return n.runs() && n.row })
			}),
			modelcheck.Always(peersStayUseful, func(s peersState) bool {
				runs, exports := false, false
				for i, n := range s.nodes {
					runs, exports = runs || (n.runs() && !n.skipped), exports || r.mayExport(s, i)
				}
				return exports || !runs || s.usable()
			}),
		},
	}
}

func healModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(fleetPermitModel(func(*settle.PermitSeen) {}), modelcheck.Options{}),
		shortMirrorCase(),
		modelcheck.CaseOf(peersModel(func(*peersRules) {}), modelcheck.Options{}),
	}
}

func healMutations() (all []modelcheck.Mutation) {
	type seen = settle.PermitSeen
	permit := func(name, property string, forge func(*seen)) {
		all = append(all, modelcheck.MutationOf("fleet permit/"+name, fleetPermitModel(forge), modelcheck.Options{}, property, 10))
	}
	permit("the log's creation is not compared", fleetPermitSeenLog, func(s *seen) { s.Log.Log = s.To.Log })
	permit("the log's end is not compared", fleetPermitSeenLog, func(s *seen) { s.To.Revision = 0 })
	permit("the time of the last write is not compared", fleetPermitOnce, func(s *seen) { s.Written = 0 })
	permit("the fold's position is not compared", fleetPermitOnce, func(s *seen) { s.Fold.Log = -1 })
	permit("the permit has no time of its message", fleetPermitWorks, func(s *seen) { s.ToWritten = 0 })
	permit("any message at the permit's revision is another", fleetPermitOnce, func(s *seen) { s.FoldWritten = -1 })
	permit("a later write voids the permit", fleetPermitWorks, func(s *seen) {
		if s.Log != s.To {
			s.Log.Log = -1
		}
	})
	peers := func(name, property string, forge func(*peersRules)) {
		all = append(all, modelcheck.MutationOf("peers/"+name, peersModel(forge), modelcheck.Options{}, property, 12))
	}
	peers("a node exports after it has skipped the artifact", peersKeepWhole, func(r *peersRules) {
		r.ignoresSkip = true
	})
	peers("a usable artifact is replaced", peersKeepWhole, func(r *peersRules) {
		r.improves = func(_, _ uint64, _ bool) bool { return true }
	})
	peers("a doubt rules out an export", peersStayUseful, func(r *peersRules) { r.improves = func(own, _ uint64, _ bool) bool { return own == 0 } })
	peers("a lower doubt proves a delete", peersKeepRows, func(r *peersRules) {
		r.unseen = func(row uint64, _ bool, fold, artifact uint64) bool {
			return protocol.RowUnseenByExporter(row, false, fold, artifact)
		}
	})
	keep := func(kv.Op) bool { return true }
	peers("the node's row outlives its marker", peersMarkerWins, func(r *peersRules) { r.keepsOwn = keep })
	peers("the artifact's row outlives its marker", peersMarkerWins, func(r *peersRules) { r.keepsExported = keep })
	peers("only marked rows are kept", peersKeepRows, func(r *peersRules) { r.unseen = func(_ uint64, marked bool, _, _ uint64) bool { return marked } })
	return append(all, shortMirrorMutations()...)
}
