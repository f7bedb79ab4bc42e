package models

import (
	"github.com/typedfold/fold/internal/fold/recovery/restore"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The model of fold restore-bucket has one key. A node follows its puts and deletes, perhaps not to the end, and a backup is taken
// at any time. The backup is then restored: as a new log, whose clock may be behind, or in place. Others write, and the
// command runs any number of times. Its write is one step, since the model of plans covers conditional writes.

const rbWrites = 5

// rbMessage is a key's last message. number counts the users' writes, and is the value of a put.
type rbMessage struct{ revision, time, number, value uint8 }

func (m rbMessage) moment() protocol.Moment {
	return protocol.Moment{Revision: uint64(m.revision), UnixNano: int64(m.time)}
}

type rbState struct {
	bucket, backup, node   rbMessage
	clock, writes, created uint8
	restored               bool
	ran                    bool // since the last write of a user
	undid, repeated        bool
}

type rbVerb uint8

const (
	rbPut rbVerb = iota
	rbDelete
	rbDeliver
	rbBackUp
	rbRewind
	rbNewLog
	rbNewLogBehind
	rbRun
)

type rbForge struct {
	later func(message *protocol.Moment, newLog *int64)
	key   func(*restore.Key)
}

const (
	rbKeeps = "no write that the node has not had is undone"
	rbEqual = "after a run the bucket has the node's row, or a later write"
	rbOnce  = "a second run writes nothing"
)

func rbModel(w rbForge) modelcheck.Model[rbState, rbVerb] {
	return modelcheck.Model[rbState, rbVerb]{
		Name: "undo/restore-bucket", Init: []rbState{{}}, Next: w.next,
		Encode: func(s rbState, out []byte) []byte {
			for _, m := range []rbMessage{s.bucket, s.backup, s.node} {
				out = append(out, m.revision, m.time, m.number, m.value)
			}
			var flags byte
			for i, set := range []bool{s.restored, s.ran, s.undid, s.repeated} {
				if set {
					flags |= 1 << i
				}
			}
			return append(out, s.clock, s.writes, s.created, flags)
		},
		Actions: func(_ rbState, out []rbVerb) []rbVerb {
			for v := range rbRun + 1 {
				out = append(out, v)
			}
			return out
		},
		Properties: []modelcheck.Property[rbState]{
			modelcheck.Always(rbKeeps, func(s rbState) bool { return !s.undid }),
			modelcheck.Always(rbOnce, func(s rbState) bool { return !s.repeated }),
			modelcheck.Always(rbEqual, func(s rbState) bool {
				return !s.ran || s.bucket.value == s.node.value || s.bucket.number > s.node.number
			}),
		},
	}
}

func (s *rbState) write(number, value uint8) {
	s.clock++
	s.bucket = rbMessage{revision: s.bucket.revision + 1, time: s.clock, number: number, value: value}
}

func (w rbForge) next(s rbState, v rbVerb) (rbState, bool) {
	switch {
	case v == rbPut && s.writes < rbWrites:
		s.writes, s.ran = s.writes+1, false
		s.write(s.writes, s.writes)
	case v == rbDelete && s.writes < rbWrites:
		s.writes, s.ran = s.writes+1, false
		s.write(s.writes, 0)
	case s.restored:
		return w.run(s), v == rbRun && !s.repeated
	case v == rbDeliver:
		s.node = s.bucket
	case v == rbBackUp:
		s.backup = s.bucket
	case v == rbRewind:
		s.bucket, s.restored = s.backup, true
	case v == rbNewLog, v == rbNewLogBehind:
		if v == rbNewLogBehind {
			s.clock = s.backup.time
		}
		s.clock++
		s.bucket, s.restored, s.created = s.backup, true, s.clock
	default:
		return s, false
	}
	return s, true
}

func (w rbForge) run(s rbState) rbState {
	message, newLog := s.bucket.moment(), int64(s.created)
	if w.later != nil {
		w.later(&message, &newLog)
	}
	k := restore.Key{
		Wanted: s.node.value != 0, Present: s.bucket.value != 0, Equal: s.node.value != 0 && s.bucket.value == s.node.value,
		InTable: true, Later: restore.IsLater(message, s.node.moment(), newLog),
	}
	if w.key != nil {
		w.key(&k)
	}
	if v := restore.Decide(k, false); v == restore.Add || v == restore.Change || v == restore.Delete {
		s.undid, s.repeated = s.bucket.number > s.node.number, s.ran
		s.write(s.node.number, s.node.value)
	}
	s.ran = true
	return s
}

func restoreBucketMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge rbForge) {
		all = append(all, modelcheck.MutationOf("undo/restore-bucket/"+name, rbModel(forge), modelcheck.Options{}, property, 20))
	}
	add("only revisions are compared", rbKeeps, rbForge{later: func(m *protocol.Moment, _ *int64) { m.UnixNano = 0 }})
	add("the clocks are trusted", rbKeeps, rbForge{later: func(_ *protocol.Moment, newLog *int64) { *newLog = 0 }})
	add("nothing is deleted", rbEqual, rbForge{key: func(k *restore.Key) { k.InTable = false }})
	add("nothing is overwritten", rbEqual, rbForge{key: func(k *restore.Key) { k.Equal = k.Wanted && k.Present }})
	add("an equal value is written", rbOnce, rbForge{key: func(k *restore.Key) { k.Equal, k.Later = false, k.Later && !k.Equal }})
	return all
}
