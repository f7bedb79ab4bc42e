package sequencer

import "time"

// Events are optional callbacks for a leader's activity. They run on the leader's goroutine in log order, and must not
// block.
type Events struct {
	// Committed is called for each stored frame of batches, after their results were delivered.
	Committed func(Committed)
	// Missed is called when a batch is rejected for its expected sequence number.
	Missed func()
	// Refused is called when a batch is rejected for its token, or because a fence ended its session.
	Refused func()
	// Fenced is called when a fence is stored: after the results of earlier batches, and before its own.
	Fenced func(token string, fence uint64)
	// Indefinite is called when batches fail with an unknown outcome.
	Indefinite func(batches int)
	// Recovering is called when the log rejects or does not acknowledge a message, before the leader starts a new epoch.
	Recovering func(err error)
	// Recovered is called when the leader resumes.
	Recovered func(took time.Duration)
}

// Committed is one frame of batches.
type Committed struct {
	Batches, Records int
	// Bytes is the size of the records, as limits count it.
	Bytes int64
	// Took is the time from sending the frame to its acknowledgment.
	Took time.Duration
}

func (l *Leader) reportCommitted(k *link) {
	if l.o.Events.Committed == nil || len(k.appends) == 0 {
		return
	}
	c := Committed{Batches: len(k.appends), Took: time.Since(k.deadline.Add(-l.o.AckTimeout))}
	for i := range k.appends {
		w := &k.appends[i]
		c.Records += int(w.end.SeqNum - w.start.SeqNum)
		c.Bytes += w.size
	}
	l.o.Events.Committed(c)
}

func call(f func()) {
	if f != nil {
		f()
	}
}
