package protocol

// LogStartSeen is the state of a log that a node is about to lead.
type LogStartSeen struct {
	// Begun is true if the log is marked as initialized. The mark is set after the first frame and before any
	// acknowledgement. It is never cleared, and survives the loss of the log's messages.
	Begun bool
	// HasFrame is true if a frame was found. In an initialized log, a frame not found in time counts as absent.
	HasFrame bool
}

// LogStart is the result of StartLog.
type LogStart uint8

const (
	// LogDamaged means that the next record number and the installed token are lost.
	LogDamaged LogStart = iota
	// LogBegins means that creation was interrupted. The node writes the first frame if needed, then sets the mark.
	LogBegins
	// LogLeads means that the node can lead the log.
	LogLeads
)

// StartLog decides what a node must do before it leads a log. An initialized log that is empty has lost its messages: a
// memory stream is re-created with its configuration when all its servers restart. Starting again at 0 would reuse
// record numbers and drop the fence.
func StartLog(s LogStartSeen) LogStart {
	switch {
	case !s.Begun:
		return LogBegins
	case !s.HasFrame:
		return LogDamaged
	}
	return LogLeads
}
