package sequencer

import "errors"

var (
	// ErrSuperseded means that another node has taken the stream over.
	ErrSuperseded = errors.New("another node leads the stream")
	// ErrStopped means that Stop was called.
	ErrStopped = errors.New("leader stopped")
	// ErrUnproved means that the acknowledged write was sent before the request that it should confirm.
	ErrUnproved = errors.New("the lead is not proved")
	// ErrTimeout means that the log did not respond in time.
	ErrTimeout = errors.New("no answer from the log")
)
