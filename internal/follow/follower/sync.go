package follower

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// syncRounds reads the log's confirmed head for the callers of Sync, one round at a time.
type syncRounds struct {
	mu      sync.Mutex
	begun   uint64
	next    *syncRound // has callers and has not begun; may be nil
	running bool       // a goroutine runs the rounds

	notBefore time.Time // belongs to that goroutine
}

// syncRound is one reading of the head. Its fields are valid once done is closed.
type syncRound struct {
	done   chan struct{}
	number uint64
	watch  *reading // of the watch that was open when it began
	cursor uint64   // at that time
	head   kv.LogInfo
	err    error
}

// Sync blocks until the settled revision covers every write that was acknowledged before the call, and the rows
// that had expired are gone. It fails like WaitSettled, with the next denial of a watch, or with the error of reading
// the head or of the start's audit.
func (f *Follower) Sync(ctx context.Context) error {
	log := f.logHas.Syncer
	if log == nil {
		return &kv.UnsupportedError{Op: "read the head", Setting: "kv.Syncer", Detail: fmt.Sprintf("a %T does not implement it", f.cfg.Watcher),
			Advice: "use a bucket of package natskv or kvtest, or pass Head on to one"}
	}
	for {
		if err := f.waitWatching(ctx); err != nil {
			return err
		}
		if err := f.waitStartAudit(ctx); err != nil {
			return err
		}
		r, begun := f.joinRound(log)
		select {
		case <-r.done:
		case <-ctx.Done():
			return ctx.Err()
		}
		if r.err != nil && f.ctx.Err() != nil {
			<-f.done
			return ErrStopped
		} else if r.err != nil {
			return r.err
		}
		var step protocol.SyncStep
		err := f.WaitFor(ctx, r.head.Last, func(s *Status) (bool, error) {
			step = protocol.NextSyncStep(r.seen(begun, s))
			return step != protocol.SyncWait, nil
		})
		if err != nil {
			return err
		}
		if step == protocol.SyncDone {
			if err := f.AwaitFill(ctx); err != nil {
				return err
			}
			return f.AwaitExpiries(ctx)
		}
	}
}

// waitWatching blocks until the follower is hydrated and has a watch.
func (f *Follower) waitWatching(ctx context.Context) error {
	earlier := f.Status().denied
	return f.WaitFor(ctx, 0, func(s *Status) (bool, error) {
		if !s.Hydrated && s.denied != earlier {
			return false, *s.denied
		}
		return s.Hydrated && s.watch != nil, nil
	})
}

func (r *syncRound) seen(begun uint64, s *Status) protocol.SyncSeen {
	same := r.watch != nil && r.watch == s.watch
	return protocol.SyncSeen{
		Round: r.number, Begun: begun, Head: r.head.Last, SameLog: same && r.head.Created.Equal(r.watch.info.Created),
		CursorThen: r.cursor, Cursor: s.Settled, SameWatch: same,
	}
}

// joinRound returns the next round, and the number of those that have begun.
func (f *Follower) joinRound(log kv.Syncer) (_ *syncRound, begun uint64) {
	s := &f.syncs
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &syncRound{done: make(chan struct{})}
	}
	if !s.running {
		s.running = true
		go f.runRounds(log)
	}
	return s.next, s.begun
}

// runRounds runs rounds while there are callers, with the pause that bounds the load of a fleet.
func (f *Follower) runRounds(log kv.Syncer) {
	s := &f.syncs
	for more := true; more; {
		_ = backoff.Sleep(f.ctx, time.Until(s.notBefore)) // Head fails too
		s.mu.Lock()
		r := s.next
		s.next, s.begun = nil, s.begun+1
		r.number = s.begun
		s.mu.Unlock()

		status := f.Status()
		r.watch, r.cursor = status.watch, status.Cursor.Revision()
		r.head, _, r.err = log.Head(f.ctx)
		askers := cmp.Or(r.head.Askers, r.head.Consumers, f.log.latest.Load().info.Consumers)
		s.notBefore = time.Now().Add(pace.Jitter(pace.Syncs(askers)))
		close(r.done)

		s.mu.Lock()
		more = s.next != nil
		s.running = more
		s.mu.Unlock()
	}
}
