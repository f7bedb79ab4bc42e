package journal

import (
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Missed classifies the writes that a watch has skipped before an update. One of them may have been its key's purge marker.
type Missed uint8

const (
	// MissedNoneKnown includes a connected node's gaps that another key may have caused. A busy key causes them all the time.
	MissedNoneKnown Missed = iota
	// MissedOwnWrite means that a connected node has skipped a write of the same key.
	MissedOwnWrite
	// MissedWhileAway means that the gap began before the watch opened.
	MissedWhileAway
)

// MissedBefore classifies the skip of a batch. openedAt is the log's last revision when the watch opened.
func MissedBefore(skip protocol.Skip, a protocol.Arrival, openedAt uint64, updates []kv.Update) Missed {
	switch {
	case !skip.Open:
		return MissedNoneKnown
	case skip.After.Revision < openedAt:
		return MissedWhileAway
	case skip != a.Skip || !a.CaughtUp: // the write that replaced the skipped one may be in another batch
		return MissedNoneKnown
	}
	for i := range updates {
		if u := &updates[i]; u.Version.Seq() > skip.After.Revision && u.Key != updates[len(updates)-1].Key {
			return MissedNoneKnown
		}
	}
	return MissedOwnWrite
}
