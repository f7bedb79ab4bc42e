package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The busy row model has a log with a max age, one row that is rewritten and others that are written once, and an
// artifact that is exported at any time. The log may also evict by size, and an operator may raise its max age.

const (
	busyWhole  = "an artifact after which a value was evicted is unusable"
	busyUsable = "overwrites alone make no young artifact unusable"
	busyPassed = "an artifact is usable although the first revision has passed it"

	busyWrites = 3
	// Times are in seconds.
	busyEnd, busyMaxAge, busyRaisedAge = 4, 2, 6
)

type busyMessage struct {
	written              int
	busy                 bool
	overwritten, evicted bool
}

type busyState struct {
	now, maxAge int
	bySize      bool
	log         [busyWrites]busyMessage
	last        int
	// cursor is the artifact's, or 0. noted is the max age at its export.
	cursor, noted int
}

type busyAction string

// busySeen holds the inputs of the decision.
type busySeen struct {
	cursor kv.Cursor
	known  kv.LogIdentity
	log    kv.LogInfo
}

func (s busyState) first() int {
	for i, m := range s.log[:s.last] {
		if !m.overwritten && !m.evicted {
			return i + 1
		}
	}
	return s.last + 1
}

func (s busyState) mayEvict() bool {
	first := s.first()
	return first <= s.last && (s.bySize || s.now-s.log[first-1].written >= s.maxAge)
}

func (s *busyState) write(busy bool) {
	for i := range s.log[:s.last] {
		if m := &s.log[i]; busy && m.busy && !m.evicted {
			m.overwritten = true
		}
	}
	s.log[s.last] = busyMessage{written: s.now, busy: busy}
	s.last++
}

func (s busyState) next(a busyAction) (busyState, bool) {
	was := s
	switch {
	case a == "the busy row is written" && s.last < busyWrites:
		s.write(true)
	case a == "another row is written" && s.last < busyWrites:
		s.write(false)
	case a == "a second passes" && s.now < busyEnd:
		s.now++
	case a == "the oldest value is evicted" && s.mayEvict():
		s.log[s.first()-1].evicted = true
	case a == "the max age is raised":
		s.maxAge = busyRaisedAge
	case a == "a node exports" && s.cursor == 0 && s.last > 0:
		s.cursor, s.noted = s.last, s.maxAge
	}
	return s, s != was
}

// usable asks as a restore and an import do.
func (s busyState) usable(forge func(busyState, *busySeen)) bool {
	if s.cursor == 0 {
		return false
	}

	maxAge := time.Duration(s.maxAge) * time.Second
	seen := busySeen{
		cursor: kv.CursorAt(uint64(s.cursor)),
		log:    kv.LogInfo{First: uint64(s.first()), Last: uint64(s.last), ServerTime: time.Unix(int64(s.now), 0)},
	}
	seen.cursor.WrittenAt = uint64(s.log[s.cursor-1].written) * 1000
	seen.log.Retention = kv.Retention{EvictsCurrentValues: true, EvictsByLimit: s.bySize, MaxAge: maxAge}
	if !s.bySize {
		seen.log.Retention.AgeLimit = maxAge
		seen.known.AgeLimit = int64(s.noted) * int64(time.Second)
	}
	forge(s, &seen)

	bounds := eviction.BoundsAfter(seen.cursor, seen.known, seen.log)
	return protocol.RestoreAllowed(protocol.Position{Revision: uint64(s.cursor)}, protocol.Position{}, bounds)
}

func (s busyState) evictedAfterArtifact() bool {
	for _, m := range s.log[s.cursor:s.last] {
		if m.evicted {
			return true
		}
	}
	return false
}

func busyRowModel(forge func(busyState, *busySeen)) modelcheck.Model[busyState, busyAction] {
	return modelcheck.Model[busyState, busyAction]{
		Name: "busy row",
		Init: []busyState{{now: 1, maxAge: busyMaxAge}, {now: 1, maxAge: busyMaxAge, bySize: true}},
		Actions: func(_ busyState, out []busyAction) []busyAction {
			return append(out, "the busy row is written", "another row is written", "a second passes",
				"the oldest value is evicted", "the max age is raised", "a node exports")
		},
		Next:   busyState.next,
		Encode: func(s busyState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[busyState]{
			modelcheck.Always(busyWhole, func(s busyState) bool {
				return !s.usable(forge) || !s.evictedAfterArtifact()
			}),
			modelcheck.Always(busyUsable, func(s busyState) bool {
				young := s.cursor > 0 && 2*(s.now-s.log[s.cursor-1].written) <= s.noted
				return !young || s.bySize || s.usable(forge)
			}),
			modelcheck.Sometimes(busyPassed, func(s busyState) bool {
				return s.usable(forge) && s.first() > s.cursor+1
			}),
		},
	}
}

func busyRowModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(busyRowModel(func(busyState, *busySeen) {}), modelcheck.Options{})}
}

func busyRowMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge func(busyState, *busySeen)) {
		model := busyRowModel(forge)
		all = append(all, modelcheck.MutationOf("busy row/"+name, model, modelcheck.Options{}, property, 12))
	}
	add("the first revision alone decides", busyUsable, func(_ busyState, s *busySeen) { s.cursor.WrittenAt = 0 })
	add("every gap is young", busyWhole, func(_ busyState, s *busySeen) { s.log.ServerTime = s.cursor.Written() })
	add("a raised max age counts", busyWhole, func(_ busyState, s *busySeen) {
		s.known.AgeLimit = s.log.Retention.AgeLimit.Nanoseconds()
	})
	add("the size limit is ignored", busyWhole, func(state busyState, s *busySeen) {
		s.log.Retention.EvictsByLimit = false
		s.log.Retention.AgeLimit = s.log.Retention.MaxAge
		s.known.AgeLimit = int64(state.noted) * int64(time.Second)
	})
	return all
}
