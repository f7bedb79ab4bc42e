package protocol

// LeaderLease is how long, in nanoseconds, a leader's last contact with a follower counts. Followers answer a heartbeat
// every second, and start an election after no less than four seconds of silence.
const LeaderLease = 3_500_000_000

// LeaderInContact reports whether an answer about a replicated log comes from a leader that was in contact with a majority
// within LeaderLease. silences has the nanoseconds since the last contact with each other replica.
//
// nats-server lets a leader that is cut off answer for up to 20 s, and lets any replica answer while there is no leader.
func LeaderInContact(hasLeader bool, silences []int64) bool {
	inContact := 1
	for _, s := range silences {
		if s <= LeaderLease {
			inContact++
		}
	}
	return hasLeader && 2*inContact > len(silences)+1
}

// Confirmation is a second check of a log that appeared to be replaced or rewound.
type Confirmation struct {
	// Quorum is true if the log is not replicated, or an operation that needs a quorum succeeded before the second check.
	Quorum bool
	// Again is the result of the second check.
	Again LogAnswer
}

// ChangeConfirmed reports whether a fold may act on a log that appears replaced or rewound. LeaderInContact rests on
// timing, so it is not enough for a decision that stops a fold or replaces its rows.
func ChangeConfirmed(c Confirmation) bool { return c.Quorum && c.Again.Changed() }

// Changed reports whether a is LogReplaced or LogRewound.
func (a LogAnswer) Changed() bool { return a == LogReplaced || a == LogRewound }
