package protocol

import "slices"

// LogAnswer is the result of LogIsSame.
type LogAnswer uint8

const (
	// LogUnknown means that there is no evidence either way. The fold resumes with a pending audit.
	LogUnknown LogAnswer = iota
	// LogSame means that the cursor's message is present with its recorded time.
	LogSame
	// LogReplaced means that the creation time differs, so this is another log of the same name.
	LogReplaced
	// LogRewound means that the log lost its tail, through a restored backup or lost writes. It ends before the cursor,
	// or has a different message at a sampled revision.
	LogRewound
)

func (a LogAnswer) String() string {
	switch a {
	case LogSame:
		return "same"
	case LogReplaced:
		return "replaced"
	case LogRewound:
		return "rewound"
	default:
		return "unknown"
	}
}

// SampleFound is the result of reading back a sampled message.
type SampleFound uint8

const (
	// SampleAbsent means that there is no message at the revision. It may have been superseded or evicted.
	SampleAbsent SampleFound = iota
	// SampleMatches means that the message has the recorded time.
	SampleMatches
	// SampleDiffers means that the message has a different time.
	SampleDiffers
)

// LogSeen is the input of LogIsSame.
type LogSeen struct {
	// NotedCreated is the creation time stored with the cursor, or 0 for none.
	NotedCreated int64
	// Created is the log's creation time now.
	Created int64
	// Cursor is the revision to resume after.
	Cursor uint64
	// Last is the log's last revision now.
	Last uint64
	// AtCursor is the result for the message at Cursor, or SampleAbsent if it was not sampled.
	AtCursor SampleFound
	// Samples holds the results for the other samples, in any order. A match proves nothing about later revisions,
	// which may have been lost and rewritten.
	Samples []SampleFound
}

// LogIsSame decides whether a cursor belongs to the current log. After a bucket is re-created, is restored from a
// backup or loses writes, JetStream resumes without an error and delivers nothing or the wrong messages.
func LogIsSame(s LogSeen) LogAnswer {
	if s.NotedCreated != 0 && s.NotedCreated != s.Created {
		return LogReplaced
	}
	if s.Cursor > s.Last {
		return LogRewound
	}
	if s.AtCursor == SampleDiffers || slices.Contains(s.Samples, SampleDiffers) {
		return LogRewound
	}
	if s.AtCursor == SampleMatches {
		return LogSame
	}
	return LogUnknown
}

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
