// Package erase tracks the keys whose earlier values must leave a store's files, and schedules that work.
// docs/adr/stores.md has the reasons.
package erase

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// ErrLater puts a pass off without a failure.
var ErrLater = errors.New("the store is being loaded")

// Backend is a store's part of the work.
type Backend struct {
	// Pass calls Take, removes all but the current values of those keys from the store's files, and calls Done.
	// It returns the time that it has worked, without its waits for readers.
	Pass func(context.Context, Class) (time.Duration, error)
	// Closed does all passes on a store that has been closed. It is nil if the store's exports have only current values.
	Closed func(context.Context) error
}

// Queue holds the keys of one store that wait for a pass. It is safe for concurrent use.
type Queue struct {
	Backend
	wake [classes]task.Signal

	mu sync.Mutex
	// A span is staged until its commit begins, then waiting, and taken from the start of a pass until one succeeds.
	staged, waiting, taken [classes]Spans
	unsaved                bool
}

// NewQueue returns an empty queue.
func NewQueue(b Backend) *Queue {
	return &Queue{Backend: b}
}

// Stage adds a span with the store's next commit.
func (q *Queue) Stage(c Class, s Span) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.staged[c].add(s)
}

// Commit adds the staged spans and the rows that the updates purge. It reports whether the queue has changed since Saved.
// The store calls it before a commit, and calls Take only between commits.
func (q *Queue) Commit(updates []kv.Update) (unsaved bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for c := range classes {
		for _, s := range q.staged[c] {
			q.add(c, s)
		}
		q.staged[c] = nil
	}
	for i := range updates {
		if updates[i].Op != kv.OpPurge {
			continue
		}
		row := Row(updates[i].Key)
		if _, urgent := q.waiting[Urgent].find(row); !urgent {
			q.add(Routine, row)
		}
	}
	return q.unsaved
}

func (q *Queue) add(c Class, s Span) {
	if !q.waiting[c].add(s) {
		return
	}
	q.unsaved = true
	q.wake[c].Notify()
}

// AddAll adds every row, for a store that can't tell which were purged.
func (q *Queue) AddAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.add(Urgent, Prefix([]byte{byte(store.SpaceData)}))
	q.add(Urgent, Prefix([]byte{byte(store.SpaceIndex)}))
}

// Take begins a pass, and returns its spans. A class has one pass at a time.
func (q *Queue) Take(c Class) Spans {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, s := range q.waiting[c] {
		q.taken[c].add(s)
	}
	q.waiting[c] = nil
	return slices.Clone(q.taken[c])
}

// Done ends a pass that has succeeded.
func (q *Queue) Done(c Class) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken[c], q.unsaved = nil, true
}

// Due reports whether a class needs a pass.
func (q *Queue) Due(c Class) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting[c])+len(q.taken[c]) > 0
}

// Pending reports whether any class needs a pass.
func (q *Queue) Pending() bool { return q.Due(Urgent) || q.Due(Routine) }

// Record returns the queue as it is stored, or nil if it is empty. Each span is its class and its bounds. A bound begins with its
// length as a varint.
func (q *Queue) Record() (record []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for c := range classes {
		for _, s := range slices.Concat(q.waiting[c], q.taken[c]) {
			record = appendBound(appendBound(append(record, byte(c)), s.Lower), s.Upper)
		}
	}
	return record
}

// Saved records that the store has written Record.
func (q *Queue) Saved() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unsaved = false
}

// Load adds the spans of a Record. If that can't be read, it adds every row.
func (q *Queue) Load(record []byte) {
	for len(record) > 0 {
		c := Class(record[0])
		var s Span
		s.Lower, record = cutBound(record[1:])
		s.Upper, record = cutBound(record)
		if c >= classes || s.Lower == "" || s.Lower >= s.Upper || s.Space() < store.SpaceData {
			q.AddAll()
			break
		}
		q.Stage(c, s)
	}
	q.Commit(nil)
}

func appendBound(b []byte, bound string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(bound))), bound...)
}

// cutBound returns "" if b does not begin with a bound.
func cutBound(b []byte) (bound string, rest []byte) {
	size, n := binary.Uvarint(b)
	if n <= 0 || size > uint64(len(b)-n) {
		return "", nil
	}
	return string(b[n:][:size]), b[n:][size:]
}
