package settle

import "time"

const (
	// missedBeats is the least silence after which an entry expires, in intervals of its heartbeats.
	missedBeats = 4
	// After an outage, a node has its ForgetAfter to come back, up to maxComeback. It has at least comebackBeats intervals.
	maxComeback, comebackBeats = time.Minute, 2
)

// Silence is what one node knows about the roster entry of another.
type Silence struct {
	// ForgetAfter is the entry's own limit, or 0. Every is the interval of its heartbeats.
	ForgetAfter, Every time.Duration
	// Second is true for the entry of a process whose name is listed for another process.
	Second bool
	// Age is the time since the last heartbeat, by the server's clock.
	Age time.Duration
	// Reachable is how long the judging node has reached the roster without a break. After an outage all entries are old.
	Reachable time.Duration
	// Answers is true if the entry's process has answered a ping.
	Answers bool
}

// EntryExpired reports whether an entry may be removed from the roster, so that waits no longer include its node.
func EntryExpired(s Silence) bool {
	if s.Answers || s.ForgetAfter <= 0 && !s.Second {
		return false
	}
	silent := s.Age >= s.ForgetAfter && s.Age/missedBeats >= s.Every
	couldWrite := s.Reachable >= min(s.ForgetAfter, maxComeback) && s.Reachable/comebackBeats >= s.Every
	return silent && couldWrite
}
