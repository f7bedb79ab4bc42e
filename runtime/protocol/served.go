package protocol

// Write identifies one message of a log. A revision alone does not: a re-created or rewound log uses it again.
type Write struct {
	// Log is the log's creation time, and UnixNano the server time of the message. A mirror keeps only the second.
	Log      int64
	Revision uint64
	UnixNano int64
	// Removes is true for a delete or a purge.
	Removes bool
}

// MarkHolds reports whether every message that was written after a mark, and that the log still has, has a higher revision than
// the mark. newest is the last message that the log has up to that revision, or zero. It is younger than the mark if the log was
// rewound and has used the revisions again. A mark without a time holds.
func MarkHolds(mark, newest Moment) bool {
	return mark.UnixNano == 0 || newest.UnixNano <= mark.UnixNano
}

// Holding is the state of one key on one node.
type Holding struct {
	// Follows is true if the key is in the node's scope, and belongs to one of its tables.
	Follows bool
	// Log and Cursor are the position that every kind of read reflects. Newest is the server time of the last message
	// that the node applied.
	Log    int64
	Cursor uint64
	Newest int64
	// Revision is that of the key's newest value, or 0 if it has none. UnixNano is its server time, or 0 if unknown.
	Revision uint64
	UnixNano int64
	Rejected bool
}

// Serving is the result of Serves.
type Serving uint8

const (
	// ServingUnknown stands for a node that has not answered.
	ServingUnknown Serving = iota
	// ServingYes means that the node's reads return what the write left.
	ServingYes
	// ServingBehind means that the node has not reached the write, or follows another log.
	ServingBehind
	// ServingOther means that the node has passed the write and holds something else, usually a later write.
	ServingOther
	// ServingRejected means that the node rejected the value.
	ServingRejected
	// ServingNever means that the node does not follow the key.
	ServingNever
	// ServingFailed means that the node's tables have the write, and that a function of Render keeps failing on them.
	ServingFailed
)

// Serves decides whether a node serves a write. Its cursor does not show that: it also passes writes that the node rejects,
// that it does not follow, and that were overwritten before their delivery.
func Serves(w Write, h Holding) Serving {
	reached := h.Cursor >= w.Revision && (h.Log == w.Log || h.Newest >= w.UnixNano)
	holds := h.Revision == w.Revision && (h.UnixNano == w.UnixNano || h.UnixNano == 0 && h.Log == w.Log)
	switch {
	case !h.Follows:
		return ServingNever
	case holds && h.Rejected:
		return ServingRejected
	case !reached:
		return ServingBehind
	case holds, w.Removes && h.Revision == 0:
		return ServingYes
	}
	return ServingOther
}

// NodeSeen is one process that is in the roster or has answered.
type NodeSeen struct {
	Name string
	// Listed is true if the roster has it.
	Listed  bool
	Serving Serving
}

// FleetSeen is the input of FleetServes.
type FleetSeen struct {
	// Nodes is empty if the roster could not be read.
	Nodes []NodeSeen
	// WrittenIn is the log that the caller wrote to. Log is the leader's, and Superseded is true if the write is no longer
	// the last message of its key there. Both are read after the nodes have answered.
	WrittenIn, Log int64
	Superseded     bool
}

// FleetAnswer is the result of FleetServes.
type FleetAnswer uint8

const (
	// FleetNotYet means that the nodes must be asked again.
	FleetNotYet FleetAnswer = iota
	// FleetYes means that every node has served the write, which is still current.
	FleetYes
	// FleetNo means that the roster has no node, that one will not serve the write, or that two have one name.
	FleetNo
	// FleetSuperseded means that the write was overwritten or has expired.
	FleetSuperseded
	// FleetOtherLog means that the bucket was re-created.
	FleetOtherLog
)

// FleetServes decides whether a wait for a write may end, and how.
func FleetServes(s FleetSeen) FleetAnswer {
	if s.Log != s.WrittenIn {
		return FleetOtherLog
	}
	answered, pending, listed := map[string]bool{}, false, false
	for _, n := range s.Nodes {
		pending, listed = pending || n.Serving != ServingYes, listed || n.Listed
		if n.Serving == ServingUnknown { // it may be the earlier process of a node that has restarted
			continue
		}
		if n.Serving == ServingRejected || n.Serving == ServingNever || n.Serving == ServingFailed || answered[n.Name] {
			return FleetNo
		}
		answered[n.Name] = true
	}
	switch {
	case pending:
		return FleetNotYet
	case s.Superseded:
		return FleetSuperseded
	case !listed:
		return FleetNo
	}
	return FleetYes
}
