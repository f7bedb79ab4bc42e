package storedir

import "github.com/typedfold/fold/runtime/protocol"

// Verdict says whether a damaged store may be replaced, or why not.
type Verdict uint8

// The verdicts. Only Reload lets the store be set aside.
const (
	NoAnswer Verdict = iota
	Gone
	UnknownOrigin
	Replaced
	Rewound
	Evicted
	Emptied
	Reload
)

// Seen is what a node knows of its damaged store and of the log.
type Seen struct {
	// Answered is true if the server has said whether the log exists.
	Answered, Exists bool
	// OriginKnown is true if the store's log and cursor could be read. Identity compares them with the log.
	OriginKnown bool
	Identity    protocol.LogAnswer
	// Permitted is true if an operator has allowed the node to adopt the changed log.
	Permitted bool
	// Transient is true if all of the store's rows were owned or expiring. Creates is true if the node may create the bucket.
	Transient, Creates bool
	// Mirror is true if the store keeps no row that the log has evicted.
	Mirror bool
	// Evicted is true if the log may have evicted current values, by its state now or by the store's cursor.
	Evicted bool
	// Artifact is true if a sound artifact has those values.
	Artifact bool
	// Emptied is true if the store has a cursor and the log has no message, as after a purge.
	Emptied bool
}

// Decide returns Reload only if the rows that the store would keep can all be loaded again.
func Decide(s Seen) Verdict {
	switch {
	case !s.Answered:
		return NoAnswer
	case !s.Exists && s.Transient && s.Creates:
		return Reload
	case !s.Exists:
		return Gone
	case !s.OriginKnown:
		return UnknownOrigin
	case s.Identity.Changed() && (s.Permitted || s.Transient):
		return Reload
	case s.Identity == protocol.LogReplaced:
		return Replaced
	case s.Identity == protocol.LogRewound:
		return Rewound
	case s.Evicted && !s.Mirror && !s.Artifact:
		return Evicted
	case s.Emptied && !s.Evicted && !s.Transient:
		return Emptied
	}
	return Reload
}
