package protocol

// RecordIsNext reports whether the record with this revision is the next one for rows at cursor. Unlike a put, a record
// must not be applied twice.
func RecordIsNext(cursor, revision uint64) bool { return revision == cursor+1 }

// DecideAnswer is the result of one attempt to append a decision's records at the position it was made on.
type DecideAnswer uint8

const (
	// DecideAppended means that this attempt was appended.
	DecideAppended DecideAnswer = iota
	// DecideMissed means that the tail is elsewhere, and this attempt was not appended.
	DecideMissed
	// DecideUnknown means that this attempt may have been appended, or may still be.
	DecideUnknown
	// DecideUnavailable means that this attempt was not appended, and another may be.
	DecideUnavailable
	// DecideRefused means that this attempt was not appended, and that no other will be.
	DecideRefused
)

// DecideStep is what a decision does next.
type DecideStep uint8

const (
	// DecideDone means that its records are in the stream.
	DecideDone DecideStep = iota
	// DecideResend sends them again at the same position, where at most one attempt can succeed.
	DecideResend
	// DecideReadBack reads the record at that position.
	DecideReadBack
	// DecideCatchUp moves to a later position, since no attempt at this one can succeed.
	DecideCatchUp
	// DecideFail returns the error of the last attempt.
	DecideFail
)

// AfterAppend returns the step that follows an attempt. inDoubt is true if this or an earlier attempt at the same position
// got DecideUnknown: the record that caused a miss may then be the decision's own.
func AfterAppend(answer DecideAnswer, inDoubt bool) DecideStep {
	switch {
	case answer == DecideAppended:
		return DecideDone
	case inDoubt:
		return DecideReadBack
	case answer == DecideMissed:
		return DecideCatchUp
	case answer == DecideRefused:
		return DecideFail
	}
	return DecideResend
}

// AfterReadBack returns the step that follows reading the decision's position. exists is true if there is a record, and
// own if it has the decision's ID. No record proves nothing, since an attempt may still be in flight.
func AfterReadBack(answer DecideAnswer, exists, own bool) DecideStep {
	switch {
	case exists && own:
		return DecideDone
	case exists:
		return DecideCatchUp
	case answer == DecideRefused:
		return DecideFail
	}
	return DecideResend
}

// DeclineIsFinal reports whether a decision without records may return before the batch that it shares is appended.
// confirmed is true if its rows have reached a tail that was read after its call began, and afterRecords if it was made on
// the effects of records of that batch, which may never be appended.
func DeclineIsFinal(confirmed, afterRecords bool) bool { return confirmed && !afterRecords }

// MaySendBatch reports whether a batch of several decisions may be sent. left is true if a caller with records in it has
// stopped waiting. That caller was given an unknown outcome only if the batch is in doubt, and otherwise that nothing was
// appended.
func MaySendBatch(left, inDoubt bool) bool { return !left || inDoubt }
