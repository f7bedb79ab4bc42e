package settle

import (
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// A mirror has the revisions and the messages of its origin, but a creation time of its own. So to a node that moves
// from one to the other, the bucket looks re-created. This file tells the operator the likelier cause. The node stops
// either way, since the facts don't prove that it has only moved.

// Move is how a node may have come to a log with another creation time.
type Move int

const (
	// NoMove means that nothing points to a move.
	NoMove Move = iota
	// ToMirror means that the log is a mirror, and contradicts nothing that the node has applied.
	ToMirror
	// ToOrigin means that the log is older than the node's, and contradicts nothing that the node has applied.
	ToOrigin
)

// MayHaveMoved reports whether the samples are worth reading for [LikelyMove]. A re-created bucket is newer than the
// one that it replaces, whereas an origin is older than its mirror.
func MayHaveMoved(s protocol.LogSeen, isMirror bool) bool {
	replaced := protocol.LogIsSame(s) == protocol.LogReplaced
	mayBeOrigin := s.Created < s.NotedCreated && s.Last >= s.Cursor
	return replaced && (isMirror || mayBeOrigin)
}

// LikelyMove returns the move that would explain what a node has seen of a log.
func LikelyMove(s protocol.LogSeen, isMirror bool) Move {
	contradicts := s.AtCursor == protocol.SampleDiffers || slices.Contains(s.Samples, protocol.SampleDiffers)
	matches := s.AtCursor == protocol.SampleMatches || slices.Contains(s.Samples, protocol.SampleMatches)
	hasNoTrace := !matches && s.Last < s.Cursor // as the new mirror of a re-created origin

	switch {
	case !MayHaveMoved(s, isMirror), contradicts, hasNoTrace:
		return NoMove
	case isMirror:
		return ToMirror
	}
	return ToOrigin
}

// MovedError is a *kv.LogChangedError that a move would explain.
type MovedError struct {
	*kv.LogChangedError
	Move Move
	// Flags make the fold command reach the bucket that the node sees now.
	Flags []string
}

func (e *MovedError) Unwrap() error { return e.LogChangedError }

// Why returns the likely cause.
func (e *MovedError) Why() string {
	if e.Move == ToMirror {
		return "the bucket is a mirror that the node has not followed before, " +
			"so the node has probably moved to it from the origin or from another mirror, " +
			"unless the mirror was replaced"
	}
	return "the bucket is older than the one that the node has followed, " +
		"so the node has probably moved from a mirror to its origin, or to the NATS of another environment"
}

// Hint returns advice for the operator.
func (e *MovedError) Hint() string {
	return e.Why() + "; check the server and the JetStream domain; reads still serve the local data"
}
