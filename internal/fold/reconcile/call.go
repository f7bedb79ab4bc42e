package reconcile

import (
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"runtime/debug"
	"slices"
	"time"
)

// Again is the error with which a function succeeds and asks for another call after this time.
type Again time.Duration

func (a Again) Error() string { return fmt.Sprintf("call again after %v", time.Duration(a)) }

const (
	// leastAgain is the shortest time between a call and the one that it asks for.
	leastAgain = 10 * time.Millisecond
	// freeRepeats is how often in a row a function may ask for less. Further requests count as failures.
	freeRepeats = 5
	// spinning describes such a failure.
	spinning = "the function keeps asking for another call at once; check the time that it passes to CallAgainAfter"
)

// repeats counts the calls in a row that have asked for the next one at once.
type repeats uint8

// limit counts a call, and slows down what it asks for. It reports whether that has made it a failure.
// due is false if a change has caused the call.
func (n *repeats) limit(o *Outcome, due bool) (spins bool) {
	switch {
	case o.Failed:
	case o.Again == 0 || o.Again >= leastAgain:
		*n = 0
	case *n >= freeRepeats:
		o.Failed, o.Again = true, 0
		return true
	default:
		if due {
			*n++
		}
		o.Again = leastAgain
	}
	return false
}

// requested returns the time that err asks for. It returns 0 if any part of err is a failure.
func requested(err error) (after time.Duration) {
	switch err := err.(type) {
	case Again:
		return max(time.Duration(err), time.Nanosecond)
	case interface{ Unwrap() error }:
		return requested(err.Unwrap())
	case interface{ Unwrap() []error }:
		for i, part := range err.Unwrap() {
			if d := requested(part); i == 0 || d < after {
				after = d
			}
		}
	}
	return after
}

// Result is how a function ended.
type Result struct {
	Outcome
	// Skipped is true if the job needed no call.
	Skipped bool
	// Error describes a failure, and Stack a panic.
	Error, Stack string
}

var errGoexit = errors.New("the function ended its goroutine")

// Call calls f. A panic or a runtime.Goexit is a failure. describe returns the text of an error that may be shown.
func Call(f func() error, describe func(error) string) (r Result) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		returned := false
		defer func() {
			if p := recover(); p != nil {
				r.Failed, r.Error, r.Stack = true, describe(fmt.Errorf("panic: %v", p)), string(debug.Stack())
			} else if !returned {
				r.Failed, r.Error = true, errGoexit.Error()
			}
		}()
		err := f()
		r.Again = requested(err)
		if err != nil && r.Again == 0 {
			r.Failed, r.Error = true, describe(err)
		}
		returned = true
	}()
	<-done
	return r
}

// Clone returns a copy that shares nothing with q, for the model.
func (q *Queue) Clone() *Queue {
	c := *q
	c.entries = make(map[string]*entry, len(q.entries))
	for key, e := range q.entries {
		c.entries[key] = new(*e)
	}
	for id := range c.lanes {
		c.lanes[id].entries = nil
		for _, e := range q.lanes[id].entries {
			c.lanes[id].entries = append(c.lanes[id].entries, c.entries[e.key])
		}
	}
	return &c
}

// String returns a text that differs for queues that may behave differently under the same limits.
func (q *Queue) String() string {
	b := fmt.Append(nil, int64(q.nextRetry), q.cleaning)
	for _, l := range q.lanes {
		b = fmt.Append(b, " ", int64(l.turn))
	}
	for _, key := range slices.Sorted(maps.Keys(q.entries)) {
		b = fmt.Append(b, *q.entries[key])
	}
	return string(b)
}

// Digest identifies the content of a row.
type Digest uint64

const (
	// Unknown differs from the digest of every row.
	Unknown Digest = iota
	// Gone is the digest of a key without a row.
	Gone
)

// DigestOf returns the digest of a row's canonical bytes.
func DigestOf(seed maphash.Seed, row []byte) Digest {
	return max(Digest(maphash.Bytes(seed, row)), Gone+1)
}

// AfterWrite returns which row needs no further call, after a call that has seen one row has written another at its own key.
// base is the row that the written one may have been computed from, or Unknown.
//
// If base is not the row that the call has seen, the write may carry another writer's change. A row that the call creates or
// deletes also gets a call of its own.
func AfterWrite(seen, base, written Digest) Digest {
	if written == seen || base == seen && seen > Gone && written > Gone {
		return written
	}
	return Unknown
}
