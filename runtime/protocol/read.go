package protocol

// ReadSeen compares the position of a read with its stream, when the read gets a new consumer or a new connection.
type ReadSeen struct {
	// Next is the number of the record that the read needs. First and Tail are the stream's bounds. A quorum must have
	// confirmed a Tail below Next.
	Next, First, Tail uint64
	// Previous is the time that the record before Next had when it was read, and Found the time that it has now. The stream
	// keeps that time when it trims the record. Each is 0 if unknown.
	Previous, Found int64
	// Rewritten is true if another message has taken the place of the one that held that record.
	Rewritten bool
}

// ReadAnswer is the result of ResumeRead.
type ReadAnswer uint8

const (
	// ReadContinues means that record Next follows what was read.
	ReadContinues ReadAnswer = iota
	// ReadOutside means that record Next was trimmed, or that a read without a history starts beyond the tail.
	ReadOutside
	// ReadChanged means that the stream has lost a record that was read. Its number may belong to another by now.
	ReadChanged
)

// ResumeRead decides whether a read may go on. A number alone proves nothing: a stream that has lost its newest records
// gives their numbers out again, with later times.
func ResumeRead(s ReadSeen) ReadAnswer {
	switch {
	case s.Rewritten, s.Previous != 0 && s.Next > s.Tail:
		return ReadChanged
	case s.Next < s.First, s.Next > s.Tail:
		return ReadOutside
	case s.Previous != 0 && s.Found != 0 && s.Found != s.Previous:
		return ReadChanged
	}
	return ReadContinues
}

// StreamIsSame is LogIsSame for the stream of a projection. A restore from a backup changes the creation time and keeps the
// records' times. So a stream that has the record at the cursor is the same, whenever it was created.
func StreamIsSame(s LogSeen) LogAnswer {
	if s.AtCursor == SampleMatches && s.Cursor <= s.Last {
		s.NotedCreated = 0
	}
	return LogIsSame(s)
}
