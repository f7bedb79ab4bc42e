package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The hold model has an owner that relies on its session by its own clock, and a cleaner. A heartbeat and its acknowledgement
// take any time, and the acknowledgement may be lost. The owner may pause. The cleaner counts at any time.

// hoTTL is in ticks. It is too short for the margin of sessions.HeldFor, so the rule must hold without that.
const hoTTL = 6

type hoBeat uint8

const (
	hoIdle hoBeat = iota
	hoSent
	hoStored
)

type hoState struct {
	beat hoBeat
	// The ticks since the sending of that heartbeat, and of the last acknowledged one.
	beatAge, age uint8
	// timerFired is true once the owner has run after its time was up.
	timerFired bool
	// unseen is true if the log has a heartbeat that the cleaner has not seen. Its conditional end then fails.
	unseen  bool
	elapsed uint8 // since the cleaner last counted
	silence protocol.Silence
	ended   bool
}

// hoForge injects a bug.
type hoForge struct{ fromAck, trustsTimer, countsBeforeBeat, staysLost bool }

const (
	hoBefore = "an owner's context ends before its session does"
	hoAgain  = "a session that has not ended can be held again"
)

func (s hoState) inTime() bool { return sessions.HeldFor(time.Duration(s.age), hoTTL) > 0 }

func (s hoState) held(f hoForge) bool { return !s.timerFired && (f.trustsTimer || s.inTime()) }

func holdModel(f hoForge) modelcheck.Model[hoState, string] {
	return modelcheck.Model[hoState, string]{
		Name: "session/hold", Init: []hoState{{unseen: true}},
		Actions: func(_ hoState, out []string) []string {
			return append(out, "tick", "send", "store", "acknowledge", "lose", "timer", "watch", "count", "end")
		},
		Next: func(s hoState, a string) (hoState, bool) {
			next := s
			next.own(a, f)
			next.clean(a, f)
			return next, next != s
		},
		Encode: func(s hoState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[hoState]{
			modelcheck.Always(hoBefore, func(s hoState) bool { return !s.ended || !s.held(f) }),
			modelcheck.Always(hoAgain, func(s hoState) bool {
				for _, a := range []string{"lose", "send", "store", "acknowledge"} {
					s.own(a, f)
				}
				return s.ended || s.held(f)
			}),
		},
	}
}

// own performs the actions of the owner and its link.
func (s *hoState) own(a string, f hoForge) {
	switch {
	case a == "tick":
		s.age = min(s.age+1, hoTTL)
		if s.beat != hoIdle {
			s.beatAge = min(s.beatAge+1, hoTTL)
		}
	case a == "send" && s.beat == hoIdle:
		s.beat = hoSent
	case a == "store" && s.beat == hoSent && !s.ended:
		s.beat, s.unseen = hoStored, true
	case a == "acknowledge" && s.beat == hoStored:
		s.age, s.beat, s.beatAge = s.beatAge, hoIdle, 0
		if f.fromAck {
			s.age = 0
		}
		if s.inTime() && !f.staysLost {
			s.timerFired = false
		}
	case a == "lose":
		s.beat, s.beatAge = hoIdle, 0
	case a == "timer" && !s.inTime():
		s.timerFired = true
	}
}

// clean performs the cleaner's actions.
func (s *hoState) clean(a string, f hoForge) {
	switch {
	case a == "tick":
		s.elapsed = min(s.elapsed+1, hoTTL/3+1)
	case a == "watch" && s.unseen:
		s.unseen, s.silence = false, protocol.Silence{Counting: f.countsBeforeBeat}
	case a == "count":
		s.silence = protocol.CountSilence(s.silence, 0, int64(s.elapsed), hoTTL)
		s.silence.For, s.elapsed = min(s.silence.For, hoTTL), 0
	case a == "end" && !s.unseen && !s.ended:
		s.ended = protocol.PlanSession(protocol.SessionSeen{Known: true, Silence: s.silence, TTL: hoTTL}) == protocol.SessionEnds
	}
}

func holdMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, f hoForge) {
		all = append(all, modelcheck.MutationOf("session/hold/"+name, holdModel(f), modelcheck.Options{}, property, 20))
	}
	add("the owner counts from the acknowledgement", hoBefore, hoForge{fromAck: true})
	add("the owner does not check the clock", hoBefore, hoForge{trustsTimer: true})
	add("the cleaner counts time before the heartbeat", hoBefore, hoForge{countsBeforeBeat: true})
	add("no new context follows an outage", hoAgain, hoForge{staysLost: true})
	return all
}
