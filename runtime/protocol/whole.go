package protocol

// Whole decides at which points of a watch the updates so far show no atomic batch in part. A log keeps only the last
// message of a key, so a watch skips a message that is overwritten before its delivery. The rest of its batch must then wait
// for the message that overwrote it, which the log had when the watch skipped.
//
// Start one with StartWhole. Values are comparable.
type Whole struct {
	// Frontier is the revision up to which the watch has delivered or skipped everything.
	Frontier uint64
	// Goal is the log's head as last read.
	Goal uint64
	// End is the revision at which the last message's batch ends, or 0 if that is unknown.
	End uint64
	// Open means that the last message belongs to a batch that has more.
	Open bool
	// Gap means that a skipped message may have been overwritten by one after Frontier.
	Gap bool
	// Covered means that Goal was read after the last gap.
	Covered bool
	// Batched means that a message of a batch has arrived since the last whole point.
	Batched bool
}

// StartWhole returns the state of a watch that resumes after a revision, in a log with this head. Earlier watches may have
// skipped messages.
func StartWhole(after, head uint64) Whole {
	return Whole{Frontier: after, Goal: head, Gap: true, Covered: true}.settled()
}

// Visible reports whether the updates up to Frontier may be shown.
func (w Whole) Visible() bool { return !w.Open && !(w.Batched && w.Gap) }

// Received returns the state after a message. batched means that it belongs to a batch, and last that it ends it.
func (w Whole) Received(rev uint64, batched, last bool) Whole {
	if rev <= w.Frontier {
		return w
	}
	w = w.Reached(rev - 1)
	w.Frontier, w.End, w.Open, w.Batched = rev, 0, batched && !last, w.Batched || batched
	return w.settled()
}

// Expects returns the state after the last message has stated how many more its batch has.
func (w Whole) Expects(more uint64) Whole {
	w.End = w.Frontier + more
	return w
}

// Drained returns the state after the log has stated that it ended at head, with nothing in scope left to deliver. No
// message in scope may have been received since. That needs no quiet round trip, but head may lie inside a batch.
func (w Whole) Drained(head uint64) Whole {
	if head < w.Frontier {
		return w
	}
	w.Gap, w.Open = false, w.Open && (w.End == 0 || head < w.End)
	return w.settled()
}

// Copied reports whether a mirror with this head and lag can answer for its origin. It stores a batch like any other messages.
func (w Whole) Copied(head, lag uint64) bool { return lag == 0 && head >= w.End }

// Reached returns the state after the watch has skipped to a revision.
func (w Whole) Reached(frontier uint64) Whole {
	if frontier > w.Frontier {
		w.Frontier, w.Gap, w.Covered = frontier, true, false
	}
	return w
}

// Answered returns the state after two reads that began at this Frontier: of the log's head, which may lie inside a batch,
// and then of whether a message in scope follows Frontier, which sees whole batches only.
func (w Whole) Answered(head uint64, follows bool) Whole {
	if head < w.Frontier { // the leader has yet to apply what a replica has delivered
		return w
	}
	w.Goal, w.Covered = head, true
	if !follows {
		w.Open, w.Gap = false, false
	}
	return w.settled()
}

// GaveUp returns the state after the updates so far were shown without proof. Only a later batch is waited for again.
func (w Whole) GaveUp() Whole {
	w.End, w.Open, w.Batched = 0, false, false
	return w
}

func (w Whole) settled() Whole {
	w.Gap = w.Gap && !(w.Covered && w.Frontier >= w.Goal)
	w.Batched = w.Batched && !w.Visible()
	return w
}
