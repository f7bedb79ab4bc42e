package models

import (
	"strings"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The follow model has one following read of a log that loses its tail, is trimmed, restored from a backup or created again.
// Each of these but the trim ends the read's consumer. Then either the server replaces it, or a projection opens a new read.
// A record is a letter, its time; a clock that stands still gives two records the same time, in upper and lower case.

const (
	flRecords = 3
	flWrites  = 5
)

type flPhase uint8

const (
	flReads flPhase = iota
	flLost          // it has no consumer
	flChanged
	flTrimmed
)

type flState struct {
	log, got       string
	first, writes  uint8
	created, noted uint8
	faults         uint8
	phase          flPhase
	reopens        bool // it is a projection's, and knows only the records' times
}

type flVerb string

var flVerbs = []flVerb{"append", "deliver", "resume", "trim", "!lose consumer", "!lose a record", "!rewrite at the same time", "!restore", "!create again"}

type flForge struct {
	read   func(*protocol.ReadSeen)
	stream func(protocol.LogSeen) protocol.LogAnswer
}

// Properties of a following read.
const (
	flOneHistory = "a read that goes on has read the log's own records"
	flNoFalse    = "a read ends as changed only if the log has lost what it read"
	flSettles    = "a read can reach the tail or end"
	flRestored   = "a projection goes on after a restore"
)

func flModel(forge flForge) modelcheck.Model[flState, flVerb] {
	return modelcheck.Model[flState, flVerb]{
		Name: "follow", Init: []flState{{created: 1, noted: 1, faults: 3}, {created: 1, noted: 1, faults: 3, reopens: true}}, Next: forge.next,
		Actions: func(_ flState, out []flVerb) []flVerb { return append(out, flVerbs...) },
		Encode: func(s flState, out []byte) []byte {
			return append(append(out, s.first, s.writes, s.created, s.noted, s.faults, byte(s.phase), flags(s.reopens)), s.log+"|"+s.got...)
		},
		Properties: []modelcheck.Property[flState]{
			modelcheck.Always(flOneHistory, func(s flState) bool { return s.phase != flReads || strings.HasPrefix(s.log, s.got) }),
			modelcheck.Always(flNoFalse, func(s flState) bool {
				return s.phase != flChanged || !strings.HasPrefix(s.log, s.got) || int(s.first) > len(s.got)
			}),
			modelcheck.Reachable(flSettles, func(s flState) bool { return s.phase > flLost || s.phase == flReads && s.got == s.log }),
			modelcheck.Sometimes(flRestored, func(s flState) bool { return s.phase == flReads && s.noted > 1 && s.first > 0 && s.got != "" }),
		},
	}
}

func (w flForge) next(s flState, v flVerb) (flState, bool) {
	if s.phase > flLost || v[0] == '!' && s.faults == 0 {
		return s, false
	}
	if v[0] == '!' {
		s.faults, s.phase = s.faults-1, flLost
	}
	n := len(s.log)
	switch {
	case v == "append" && n < flRecords && s.writes < flWrites:
		s.log, s.writes = s.log+string(rune('a'+s.writes)), s.writes+1
	case v == "trim" && int(s.first) < n:
		s.first++
	case v == "deliver" && s.phase == flReads && len(s.got) < int(s.first):
		s.phase = flTrimmed
	case v == "deliver" && s.phase == flReads && len(s.got) < n:
		s.got = s.log[:len(s.got)+1]
	case v == "resume" && s.phase == flLost:
		w.resume(&s)
	case v == "!lose a record" && n > int(s.first):
		s.log = s.log[:n-1]
	case v == "!rewrite at the same time" && !s.reopens && n > int(s.first) && s.log[n-1] >= 'a':
		s.log = s.log[:n-1] + strings.ToUpper(s.log[n-1:])
		s.writes = flWrites
	case v == "!restore":
		s.created++
	case v == "!create again":
		s.log, s.first, s.created = "", 0, s.created+1
	case v != "!lose consumer":
		return s, false
	}
	// Once a record is trimmed, only its time is left.
	return s, s.first == 0 || s.log[s.first-1] >= 'a'
}

// flTime returns the time of the record before a number, or 0.
func flTime(records string, next int) int64 {
	if next == 0 || next > len(records) {
		return 0
	}
	return int64(strings.ToLower(records)[next-1])
}

func (w flForge) resume(s *flState) {
	next := len(s.got)
	seen := protocol.ReadSeen{Next: uint64(next), First: uint64(s.first), Tail: uint64(len(s.log)), Previous: flTime(s.got, next)}
	if next >= int(s.first) {
		seen.Found = flTime(s.log, next)
	}
	if s.reopens && next > 0 && w.identify(s, seen).Changed() {
		s.phase = flChanged
		return
	}
	s.noted = s.created
	if s.reopens {
		seen.Previous = 0 // only the bounds are left to check
	} else {
		seen.Rewritten = next > int(s.first) && next <= len(s.log) && s.log[next-1] != s.got[next-1]
	}
	if w.read != nil {
		w.read(&seen)
	}
	s.phase = map[protocol.ReadAnswer]flPhase{protocol.ReadContinues: flReads, protocol.ReadOutside: flTrimmed, protocol.ReadChanged: flChanged}[protocol.ResumeRead(seen)]
}

func (w flForge) identify(s *flState, read protocol.ReadSeen) protocol.LogAnswer {
	seen := protocol.LogSeen{NotedCreated: int64(s.noted), Created: int64(s.created), Cursor: read.Next, Last: read.Tail}
	if read.Found == read.Previous {
		seen.AtCursor = protocol.SampleMatches
	} else if read.Found != 0 {
		seen.AtCursor = protocol.SampleDiffers
	}
	if w.stream != nil {
		return w.stream(seen)
	}
	return protocol.StreamIsSame(seen)
}

func followMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge flForge, ignore ...string) {
		all = append(all, modelcheck.MutationOf("follow/"+name, flModel(forge), modelcheck.Options{Ignore: ignore}, property, 16))
	}
	type seen = protocol.ReadSeen
	add("the consumer is replaced by number alone", flOneHistory, flForge{read: func(s *seen) { *s = seen{} }})
	add("the time of a trimmed record is not compared", flOneHistory, flForge{read: func(s *seen) { s.Found = 0 }})
	add("the frame is not compared", flOneHistory, flForge{read: func(s *seen) { s.Rewritten = false }})
	add("a trimmed frame is taken for a lost one", flNoFalse, flForge{read: func(s *seen) { s.Rewritten = s.Rewritten || s.Next > 0 && s.Next == s.First }})
	add("a restored stream is taken for another", flNoFalse, flForge{stream: protocol.LogIsSame})
	add("any stream of that length is taken for the restored one", flOneHistory, flForge{stream: func(s protocol.LogSeen) protocol.LogAnswer {
		s.AtCursor = protocol.SampleMatches
		return protocol.StreamIsSame(s)
	}})
	return all
}
