package sessions

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
)

// This file holds rows one by one, on their session's heartbeat. Such a row is created once, and is never checked or
// written again. The node's own updates show its loss, so an idle name costs no request.

var errNameLost = fmt.Errorf("%w: the held row was deleted or overwritten", ErrNotHeld)

// Name is a held row.
type Name struct {
	// Version is that of its create.
	Version kv.Version

	session *Session
	key, id string
	ctx     context.Context
	cancel  context.CancelCauseFunc
	// answered is closed once the create has returned. freed is closed once the node may hold the key again.
	answered, freed chan struct{}
	// lostAt is the latest revision at which the node has seen the key without the owner id. names.mu guards it, and
	// Version until answered is closed.
	lostAt uint64
}

// names has the held rows of a node's sessions, until they are deleted.
type names struct {
	count atomic.Int64

	mu    sync.Mutex
	byKey map[string]*Name
	// ended has those that wait for their deletes, which up to inFlight goroutines send.
	ended   []*Name
	workers int
}

// Hold calls create, which must send op as an exact create of the session.
func (s *Session) Hold(
	ctx context.Context, op kv.BatchOp, create func(context.Context) (kv.Version, error),
) (*Name, error) {
	if err := s.awaitBegun(ctx); err != nil {
		return nil, err
	}
	n, err := s.addName(ctx, op)
	if err != nil {
		return nil, err
	}
	version, err := create(ctx)
	if exists, ok := errors.AsType[*kv.ExistsError](err); ok {
		err = unheldError{exists}
	}
	if err != nil && !errors.Is(err, kv.ErrOutcomeUnknown) {
		n.cancel(err)
		s.tables.names.remove(n)
		close(n.answered)
		return nil, err
	}

	n.noteAnswer(version, err)
	context.AfterFunc(n.ctx, n.end)
	if err == nil && n.Context().Err() != nil {
		err = bucket.PartlyWritten(context.Cause(n.ctx))
	}
	if err != nil {
		return nil, err
	}
	return n, nil
}

// unheldError refuses the hold of a row that exists.
type unheldError struct{ exists *kv.ExistsError }

func (e unheldError) Error() string      { return e.exists.Error() + ", so it can't be held" }
func (e unheldError) Unwrap() error      { return e.exists }
func (unheldError) Is(target error) bool { return target == ErrTaken }

func (unheldError) Hint() string {
	return "the row is free once its holder releases it or closes, or a TTL after its process has died"
}

// addName waits until no other call of the node is about to get the key, or to give it up.
func (s *Session) addName(ctx context.Context, op kv.BatchOp) (*Name, error) {
	n := &Name{session: s, key: op.Key, answered: make(chan struct{}), freed: make(chan struct{})}
	n.id = s.tables.OwnerOf(&kv.Update{Key: op.Key, Value: op.Value, ContentType: op.Put.ContentType, Op: kv.OpPut})
	for {
		other := s.tables.names.add(n)
		if other == nil {
			break
		}
		awaited := other.answered
		select {
		case <-awaited:
			if other.Context().Err() == nil {
				return nil, unheldError{&kv.ExistsError{Key: n.key, Current: other.Version}}
			}
			awaited = other.freed
		default:
		}
		select {
		case <-awaited:
		case <-ctx.Done():
			return nil, bucket.NotWritten(fmt.Errorf("wait for the row's last holder: %w", ctx.Err()))
		}
	}

	n.ctx, n.cancel = context.WithCancelCause(s.hold.whileBeating())
	s.mu.Lock()
	own, id := s.rows[n.key], s.currentID()
	s.mu.Unlock()
	if id != n.id {
		n.cancel(fmt.Errorf("%w: its ID %s has ended", ErrNotHeld, n.id))
	} else if own.state == rowOwned {
		n.cancel(unheldError{&kv.ExistsError{Key: n.key, Current: own.seen}})
	}
	if n.ctx.Err() != nil {
		s.tables.names.remove(n)
		close(n.answered)
		return nil, context.Cause(n.ctx)
	}
	return n, nil
}

// noteAnswer records a create that is stored, or may be if err is not nil.
func (n *Name) noteAnswer(version kv.Version, err error) {
	s := n.session
	s.mu.Lock()
	if r := s.rows[n.key]; r.state == rowOwned {
		r.state = rowHeld
		s.rows[n.key] = r
	}
	s.mu.Unlock()

	s.tables.names.mu.Lock()
	defer s.tables.names.mu.Unlock()
	n.Version = version
	if err != nil {
		n.cancel(err)
	} else if n.lostAt > version.Seq() {
		n.cancel(errNameLost)
	}
	close(n.answered)
}

// Context returns one that ends before another session can get the row.
func (n *Name) Context() context.Context { return clockedContext{n.ctx, &n.session.hold} }

// Release ends the context, and waits briefly for the delete.
func (n *Name) Release() {
	n.cancel(nil)
	select {
	case <-n.freed:
	case <-time.After(closeWait):
	}
}

// Applied ends the names whose rows the node's updates have taken away. It keeps none of their memory.
func (t *Tables) Applied(updates []kv.Update) {
	if t.names.count.Load() == 0 {
		return
	}
	t.names.mu.Lock()
	defer t.names.mu.Unlock()
	for i := range updates {
		u := &updates[i]
		n := t.names.byKey[u.Key]
		if n == nil || t.OwnerOf(u) == n.id {
			continue
		}
		n.lostAt = max(n.lostAt, u.Version.Seq())
		isFoundMissing := u.Op != kv.OpPut && u.Reason == kv.ReasonRepair // its version is that of no message
		if !n.Version.IsUnknown() && (n.lostAt > n.Version.Seq() || isFoundMissing) {
			n.cancel(errNameLost)
		}
	}
}

// add returns the name that has the key already, or nil.
func (all *names) add(n *Name) (other *Name) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if other = all.byKey[n.key]; other != nil {
		return other
	}
	if all.byKey == nil {
		all.byKey = map[string]*Name{}
	}
	all.byKey[n.key] = n
	all.count.Add(1)
	return nil
}

func (all *names) remove(n *Name) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.byKey, n.key)
	all.count.Add(-1)
	close(n.freed)
}

// end has the row deleted. If the heartbeats have failed, it leaves the holder's work the same time to stop as a
// cleaner would.
func (n *Name) end() {
	s, cause := n.session, context.Cause(n.ctx)
	all := &s.tables.names
	switch {
	case errors.Is(cause, ErrClosed): // Close deletes all rows
		all.remove(n)
	case errors.Is(cause, ErrNotHeld) && cause != errNameLost:
		time.AfterFunc(s.ttl-HeldFor(0, s.ttl), func() { all.enqueue(n) })
	default:
		all.enqueue(n)
	}
}

func (all *names) enqueue(n *Name) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.ended = append(all.ended, n)
	if all.workers < inFlight {
		all.workers++
		go all.work()
	}
}

// work deletes the rows of ended names until none is left.
func (all *names) work() {
	for failures := 0; ; {
		n := all.next()
		if n == nil {
			return
		}
		s := n.session
		err := n.free()
		if err == nil || s.whileOpen.Err() != nil {
			failures = 0
			all.remove(n)
			continue
		}

		longest := maxBeginPause
		if Permanent(err) {
			longest = maxRefusalPause
		}
		elect.Sleep(s.whileOpen, pace.Jitter(backoff.Double(firstRetry, failures, longest)))
		failures++
		all.enqueue(n)
	}
}

// next returns nil if the worker must end.
func (all *names) next() *Name {
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.ended) == 0 {
		all.ended, all.workers = nil, all.workers-1
		return nil
	}
	n := all.ended[0]
	all.ended = all.ended[1:]
	return n
}

// free deletes the row if it is still the name's. Even a lost row may be, since its holder may have put it again.
func (n *Name) free() error {
	s := n.session
	ctx, cancel := context.WithTimeout(s.whileOpen, s.ttl)
	defer cancel()
	if _, err := s.Release(ctx, n.key, false); err != nil || !n.Version.IsUnknown() {
		return err
	}

	// The create may still arrive. It fails once the key has any later message.
	last, err := s.readOwner(ctx, n.key)
	if err != nil || (last.Op == kv.OpPut && !s.owns(&last.Update)) {
		return err
	}
	_, err = s.tables.Delete(ctx, n.key, kv.DeleteOptions{At: bucket.WhileEvicted(kv.BatchDelete, last.Version)})
	return err
}
