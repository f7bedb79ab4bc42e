package models

import (
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The fence-tail model has a writer that expects a predicted last revision, and does not check the fence record. The
// prediction is any that bucket.FenceCovers admits, so the model does not depend on how natskv makes it. Other
// clients write meanwhile, and one of them installs a record. Writes and their replies are delayed and reordered
// without limit.

const (
	ftFence  = 1                  // the revision of the writer's record
	ftProof  = protocol.FenceKeys // the record's last key; the model begins one revision later
	ftWrites = 3
)

// ftAhead are the distances from the acknowledged revision that the writer tries.
var ftAhead = []uint8{0, 1, 2, protocol.FenceKeys - 1, protocol.FenceKeys, protocol.FenceKeys + 1}

type ftWrite struct{ expects, storedAt uint8 }

type ftState struct {
	last, known, others uint8
	replaced            bool // the writer's record
	passed              bool // a write was stored after that
	predicted           bool // a write was stored whose predecessor was not acknowledged
	writes              [ftWrites]ftWrite
}

type ftAction struct {
	verb  string
	n     int
	ahead uint8
}

type ftForge struct {
	covers       func(t protocol.FenceTail, fence, last uint64) bool
	trustsUnsent bool // a write counts as acknowledged once it is sent
}

// Properties of the fence's tail.
const (
	ftLockedOut = "no write is stored after its record was replaced"
	ftPipelines = "a write is stored at a predicted revision"
)

func ftModel(forge ftForge) modelcheck.Model[ftState, ftAction] {
	return modelcheck.Model[ftState, ftAction]{
		Name: "fence/tail", Init: []ftState{{last: ftProof + 1, known: ftProof + 1, others: 2}}, Next: forge.next,
		Actions: func(_ ftState, out []ftAction) []ftAction {
			for n := range ftWrites {
				for _, ahead := range ftAhead {
					out = append(out, ftAction{"send", n, ahead})
				}
				out = append(out, ftAction{verb: "arrive", n: n}, ftAction{verb: "acknowledge", n: n})
			}
			return append(out, ftAction{verb: "another writes"}, ftAction{verb: "fence"})
		},
		Encode: func(s ftState, out []byte) []byte {
			out = append(out, s.last, s.known, s.others, flags(s.replaced, s.passed, s.predicted))
			for _, w := range s.writes {
				out = append(out, w.expects, w.storedAt)
			}
			return out
		},
		Properties: []modelcheck.Property[ftState]{
			modelcheck.Always(ftLockedOut, func(s ftState) bool { return !s.passed }),
			modelcheck.Sometimes(ftPipelines, func(s ftState) bool { return s.predicted }),
		},
	}
}

func (f ftForge) next(s ftState, a ftAction) (ftState, bool) {
	covers := bucket.FenceCovers
	if f.covers != nil {
		covers = f.covers
	}
	switch w := &s.writes[a.n]; {
	case a.verb == "send" && w.expects == 0:
		w.expects = s.known + a.ahead
		admitted := covers(protocol.FenceTail{Fence: ftFence, Tail: uint64(s.known)}, ftFence, uint64(w.expects))
		if f.trustsUnsent && a.ahead < 3 {
			s.known = w.expects + 1
		}
		return s, admitted
	case a.verb == "arrive" && w.expects == s.last:
		s.passed, s.predicted = s.passed || s.replaced, s.predicted || w.expects > s.known
		s.last++
		w.storedAt = s.last
	case a.verb == "acknowledge" && w.storedAt > s.known:
		s.known = w.storedAt
	case a.verb == "another writes" && s.others > 0:
		s.last, s.others = s.last+1, s.others-1
	case a.verb == "fence" && !s.replaced:
		s.last, s.replaced = s.last+protocol.FenceKeys, true
	default:
		return s, false
	}
	return s, true
}

func fenceTailMutations() []modelcheck.Mutation {
	mutation := func(name string, forge ftForge) modelcheck.Mutation {
		return modelcheck.MutationOf("fence/"+name, ftModel(forge), modelcheck.Options{}, ftLockedOut, 6)
	}
	oneMore := func(t protocol.FenceTail, fence, last uint64) bool {
		return bucket.FenceCovers(t, fence, max(t.Tail, last-1))
	}
	return []modelcheck.Mutation{
		mutation("a prediction has room for a record", ftForge{covers: oneMore}),
		mutation("a prediction starts from a write that is only sent", ftForge{trustsUnsent: true}),
	}
}
