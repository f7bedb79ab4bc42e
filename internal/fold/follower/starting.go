package follower

import (
	"time"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/repair"
)

// A follower that resumes from a store has rows at once, but they may be old. It is starting until it has caught up, or finds
// that it can't. It does not become starting again, since an outage would then take every node out of service at once.
//
// A follower that the server refuses stops starting too, since programs wait for that. But it stays unready. A refusal
// is no outage, and a rollout with wrong credentials must not go on to replace the nodes that work.

const (
	startPoll = 250 * time.Millisecond
	// startPatience is how long a starting follower may make no progress. It is counted in polls, so that the time for which the
	// process was suspended does not count.
	startPatience = 5 * time.Second
	// busyPatience replaces it while a hook, a commit or a repair runs, or a watch is open. Those show no progress for longer: one
	// large value takes many seconds on a slow link. The watch of a server that hangs ends sooner.
	busyPatience = 30 * time.Second
)

// progress changes whenever a follower gets closer to the log. A watch that opens again and again is no progress.
type progress struct {
	opened            bool
	received, flushed uint64
	repair            repair.Progress
}

// watchStart ends Status.Starting and Status.Refused.
func (f *Follower) watchStart() {
	defer f.starting.Store(false)
	defer f.keptOut.Store(false)
	var last progress
	var idle time.Duration
	for !endsWithin(f.ctx.Done(), startPoll) {
		s := f.Status()
		if !s.Starting && !s.Refused || s.Err != nil {
			return
		}
		now := f.progressSince(last, &s)
		idle += startPoll
		if now != last || f.queued.Load() {
			last, idle = now, 0
		}
		if idle >= f.patience(&s) && isKeptOut(&s, last) {
			f.keptOut.Store(true)
			f.starting.Store(false)
			idle = 0
		} else if idle >= f.patience(&s) {
			f.cfg.Logger.Warn("fold: not catching up with the bucket; serving the stored rows, which may be stale", "cursor", s.Cursor.String(), "waited", idle)
			return
		}
	}
}

// isKeptOut reports whether the server refuses the follower, or has done so and has not let it in since. An outage does
// not end a refusal, or a rollout that has halted would go on.
func isKeptOut(s *Status, p progress) bool {
	letIn := p.opened || s.Phase == machine.PhaseRepairing || faultOf(s.WatchErr) != ""
	return isRefusal(s.WatchErr) || s.Refused && !letIn
}

// progressSince returns last, advanced by what the status shows.
func (f *Follower) progressSince(last progress, s *Status) progress {
	if s.watch != nil && s.Cursor.Revision() >= s.watch.info.Last { // on a link that is too slow for the writes, it never settles
		return last
	}
	last.opened, last.flushed = last.opened || s.watch != nil, s.flushed
	if s.whole != nil {
		last.received = max(last.received, s.whole.Received())
	}
	if p, running := f.RepairProgress(); running {
		last.repair, last.repair.Left = p, 0 // that grows while nothing happens
	}
	return last
}

// patience returns how long a follower with this status may make no progress.
func (f *Follower) patience(s *Status) time.Duration {
	repairing := s.Phase == machine.PhaseRepairing
	switch {
	case repairing && f.cfg.Deriver != nil: // a projection serves its old rows during a rebuild
		return 0
	case repairing, s.Failures == 0 && (s.watch != nil || f.cfg.Watchdog.Busy().Kind != ""):
		return busyPatience
	}
	return startPatience
}
