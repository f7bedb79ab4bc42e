package sequencer

import "github.com/typedfold/fold/runtime/protocol"

// Refusal describes the log around the time when a JetStream server refused a message.
type Refusal struct {
	// WasReplicated is as of sending the message. IsReplicated and Deleted are from a lookup after the refusal, since
	// replicas can be added under a leader.
	WasReplicated, IsReplicated, Deleted bool
}

// Reply returns what the refusal proves. On replicas that is nothing: as a partition heals, the deposed and the current
// stream leader can both get the message. The deposed one refuses it, and the current one stores it, perhaps later.
func (r Refusal) Reply() protocol.FrameReply {
	if r.Deleted || !r.WasReplicated && !r.IsReplicated {
		return protocol.FrameRefused
	}
	return protocol.FrameUnknown
}

// AbsentByTime reports whether a frame was never stored, given the timestamp of its last record and that in the state
// of a frame at a later log sequence. Timestamps never decrease along the log, whatever the clocks say.
func AbsentByTime(own, later int64) bool { return later < own }

// MissNeedsProof reports whether a failed match is true only if a later write confirms the leadership. next is a record
// number that the stream has reached. A match below it fails for good. Any other may be right under another leader.
func MissNeedsProof(match, next uint64) bool { return match >= next }
