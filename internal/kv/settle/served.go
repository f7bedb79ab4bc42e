package settle

import (
	"time"

	"github.com/typedfold/fold/runtime/protocol"
)

// This file has the decisions of a wait for everything that a bucket holds, as pure functions. Package fleet and the
// models call them. The decisions about a single write are in package protocol.

// Head is the end of a log.
type Head struct {
	// Log is the log's creation time.
	Log      int64  `json:"log"`
	Revision uint64 `json:"rev"`
	// UnixNano is the server time of the message at Revision, or 0 if that is unknown.
	UnixNano int64 `json:"time"`
}

// Node is a node's position in the log.
type Node struct {
	// Log is the creation time of the log that it follows, which may be a mirror. It is 0 before the first commit.
	Log int64
	// Settled is the revision up to which its rows show every write or a later value of its key.
	Settled uint64
	// Newest is the last message that it applied, or zero.
	Newest protocol.Moment
	// Watching is true while a watch is open. Opening one checks that the log was not replaced or rewound.
	Watching bool
	// Rejects is true if it has rejected the newest value of a key.
	Rejects bool
	// Unconfirmed is true if it has missed updates, and serves rows that those may have changed.
	Unconfirmed bool
}

// Reached reports whether the node's rows show every write up to the head, or a later value of its key.
func Reached(h Head, n Node) bool {
	if n.Settled < h.Revision {
		return false
	}
	if h.UnixNano != 0 && n.Newest == (protocol.Moment{Revision: h.Revision, UnixNano: h.UnixNano}) {
		return true
	}
	// A mirror has a creation time of its own, and keeps the times of the messages. It copies this log, and not an earlier
	// one of that name, if it was created later or has delivered a later message.
	empty := n.Log == 0 && n.Settled == 0
	sameLog := empty || n.Log >= h.Log || n.Newest.UnixNano >= h.Log
	return n.Watching && sameLog && !LostTail(h, n)
}

// LostTail reports whether the node has applied messages that the log has lost. A rewound log uses revisions again, at
// later times.
func LostTail(h Head, n Node) bool {
	return n.Newest.Revision >= h.Revision && n.Newest.UnixNano < h.UnixNano
}

// Serves decides whether a node serves its part of everything up to the head. The rejections of a node that is behind
// don't count, since the values that it has yet to receive may replace them.
func Serves(h Head, n Node) protocol.Serving {
	switch {
	case !Reached(h, n):
		return protocol.ServingBehind
	case n.Rejects:
		return protocol.ServingRejected
	case n.Unconfirmed:
		return protocol.ServingOther
	}
	return protocol.ServingYes
}

// Followed reports whether a majority of a log's replicas has followed its leader at some time after a call began. No other
// leader can have acknowledged a write before that call.
//
// elapsed is the time from the call's beginning until the leader was asked. silences has, for each other replica, the
// time since the leader's last contact with it.
func Followed(elapsed time.Duration, silences []time.Duration) bool {
	following := 1
	for _, silence := range silences {
		if silence < elapsed {
			following++
		}
	}
	return 2*following > len(silences)+1
}

// Superseded reports whether a revision that the log no longer has was a user's write. The log does not show whose it was.
// seen is what a node received there. ownFollows is true if the log has a later message on a reserved key: only such a
// message can overwrite a fold's own.
func Superseded(seen Receipt, ownFollows bool) bool {
	if seen != NotReceived {
		return seen == UserWrite
	}
	return !ownFollows
}
