package unique

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
)

// This file lists the messages that a writer's own index lacks. That may be the whole table, so it happens in the
// background, once for all calls, and goes on when they give up.

const (
	// longestPass ends a pass that hangs. The next one resumes it.
	longestPass = 10 * time.Minute
	// unusedLife is how long a listing is kept while nodes answer, in case one of them is silent again.
	unusedLife = 10 * time.Minute
)

// Listing has the hashes of the unique values of the rows that were written in a range of revisions. It is safe for
// concurrent use.
type Listing struct {
	log     bucket.ClaimLog
	indexes *index.Table
	table   *schema.Table
	seed    maphash.Seed

	mu sync.Mutex
	// The range is after from and up to to. It is unset while hashes is nil. An unfinished pass has got to reached.
	// That does not extend the range, since a key that is written again moves to the end of the log.
	from, to, reached uint64
	hashes            map[string][]uint64 // by key
	keys              map[uint64][]string // by hash
	usedAt            time.Time
	running           *pass // or nil
	// failure is why the range up to failedAt could not be listed.
	failure  error
	failedAt uint64
}

// pass extends a listing. err is set before done is closed.
type pass struct {
	done chan struct{}
	err  error
}

// NewListing returns an empty one.
func (m *Memo) NewListing(x *index.Table, of *schema.Table) *Listing {
	return &Listing{log: m.log, indexes: x, table: of, seed: maphash.MakeSeed()}
}

// KeysWith returns, by tuple, at least the keys that have got one of them after a revision and up to head, and still
// had it then. It lists only what it has not listed before.
func (l *Listing) KeysWith(
	ctx context.Context, after uint64, head kv.LogInfo, tuples [][]byte,
) (map[string][]string, error) {
	for {
		found, pending, err := l.lookUp(ctx, after, head, tuples)
		if pending == nil {
			return found, err
		}
		select {
		case <-pending.done:
			if pending.err != nil {
				return nil, pending.err
			}
		case <-ctx.Done():
			return nil, &unlistedError{table: l.table.Key(), cause: ctx.Err()}
		}
	}
}

// lookUp is KeysWith, but returns the pass that the caller must wait for.
func (l *Listing) lookUp(
	ctx context.Context, after uint64, head kv.LogInfo, tuples [][]byte,
) (found map[string][]string, pending *pass, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if after >= head.Last { // the node has caught up
		if l.running == nil && after >= l.to {
			l.hashes, l.keys = nil, nil
		}
		return nil, nil, nil
	}

	l.usedAt = time.Now()
	isUsable := l.hashes != nil && l.from <= after && after <= l.to
	switch {
	case isUsable && head.Last <= l.to:
		found = make(map[string][]string, len(tuples))
		for _, tuple := range tuples {
			found[string(tuple)] = slices.Clone(l.keys[maphash.Bytes(l.seed, tuple)])
		}
		return found, nil, nil
	case l.running != nil:
		return nil, l.running, nil
	case l.failure != nil && l.failedAt == head.Last:
		return nil, nil, l.failure
	case !isUsable:
		l.from, l.to, l.reached = after, after, after
		l.hashes, l.keys = map[string][]uint64{}, map[uint64][]string{}
	}
	l.running = &pass{done: make(chan struct{})}
	go l.extend(context.WithoutCancel(ctx), l.running, l.reached, head)
	return nil, l.running, nil
}

func (l *Listing) extend(ctx context.Context, p *pass, after uint64, head kv.LogInfo) {
	ctx, cancel := context.WithTimeout(ctx, longestPass)
	defer cancel()
	defer close(p.done)
	// Since sends no request unless head is beyond after, and the rest of the log must still be read.
	p.err = l.log.Since(ctx, l.table.Prefix(), min(after, head.Last-1), head, l.note)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = nil
	switch {
	case p.err == nil:
		l.to, l.reached = head.Last, head.Last
	case IsLasting(p.err):
		l.failure, l.failedAt = p.err, head.Last
	}
}

// IsLasting reports whether a listing has failed for the user's rights or a limit of the bucket, and not by an outage.
func IsLasting(err error) bool { return errors.Is(err, bucket.ErrNoListing) }

// note records a message. They arrive in the order of their revisions.
func (l *Listing) note(u *kv.Update) {
	var values []index.Value
	if u.Op == kv.OpPut && l.table.Accepts(u.Key) {
		values = l.indexes.ValuesOf(u.Key, u.Value, u.ContentType)
	}
	key := strings.Clone(u.Key) // it may share the memory of its message

	l.mu.Lock()
	defer l.mu.Unlock()
	l.reached = u.Version.Seq()
	for _, hash := range l.hashes[key] {
		l.keys[hash] = slices.DeleteFunc(l.keys[hash], func(other string) bool { return other == key })
		if len(l.keys[hash]) == 0 {
			delete(l.keys, hash)
		}
	}
	delete(l.hashes, key)
	for _, v := range values {
		hash := maphash.String(l.seed, v.Tuple)
		l.hashes[key], l.keys[hash] = append(l.hashes[key], hash), append(l.keys[hash], key)
	}
}

// dropIfUnused frees the memory of a listing that no write has needed lately.
func (l *Listing) dropIfUnused() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running == nil && time.Since(l.usedAt) > unusedLife {
		l.hashes, l.keys = nil, nil
	}
}

// unlistedError is that of a call whose context has ended before the listing.
type unlistedError struct {
	table string
	cause error
}

func (e *unlistedError) Error() string {
	return fmt.Sprintf("no node could check the value, and the keys %s are still being listed: %v", e.table, e.cause)
}

func (e *unlistedError) Unwrap() error { return e.cause }

// Hint returns advice for the programmer.
func (*unlistedError) Hint() string {
	return "write again from this process, in which the listing goes on; run a node that has the whole table; " +
		"or skip the check with fold.AllowDuplicates()"
}
