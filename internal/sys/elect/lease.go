package elect

import "time"

// A lease is one key that holds the leader's token. Claims, heartbeats and the resignation each replace the revision that was read,
// so either a claim or the leader's next heartbeat fails. Seen.Fence and Seen.Beat are both that revision.

// LeaseLasts returns how long a leader may act after it has sent a claim or a heartbeat that was stored. A candidate counts a whole
// TTL from a later moment. The difference allows for a timer that fires late.
func LeaseLasts(ttl time.Duration) time.Duration { return ttl - ttl/16 }

// LeaseRenews reports whether the leader with the token may replace what it has read. It writes a key again that was lost.
func LeaseRenews(token string, read Seen) bool {
	return read.Token == "" || read.Token == token && !read.Resigned
}

// LeaseSeen returns a candidate's view after a read. The leader of a key that was lost may still be at work, so it gets its TTL.
func LeaseSeen(before, read Seen) Seen {
	if read.Token == "" {
		read.Token, read.Resigned = before.Token, before.Resigned
	}
	return read
}
