package sessions

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// resendsPerTTL divides a session's TTL into the time between two attempts at a heartbeat that has no reply.
const resendsPerTTL = 5

// The heartbeats of a fleet are sent in at least beatGroups groups per interval, which are at most maxGroupGap apart.
const beatGroups, maxGroupGap = 10, 250 * time.Millisecond

// receipt describes an acknowledged heartbeat.
type receipt struct {
	// version is unknown once a later heartbeat may have been stored.
	version kv.Version
	sent    time.Time
}

// age returns the time since the heartbeat was sent. The monotonic clock may stop while the machine is suspended, and the wall
// clock may be set back, so it takes the larger of the two.
func (r receipt) age() time.Duration { return max(time.Since(r.sent), time.Since(r.sent.Round(0))) }

// awaitBeat waits until the next heartbeat is due, or for a signal. It returns false if ctx has ended.
func (s *Session) awaitBeat(ctx context.Context, failed bool, wake <-chan struct{}) bool {
	wait := pace.Jitter(s.ttl/beatsPerTTL) - time.Since(s.last.sent)
	wait = pace.Align(wait, min(s.ttl/beatsPerTTL/beatGroups, maxGroupGap))
	if failed {
		wait = pace.Jitter(s.ttl / retriesPerTTL)
	}
	select {
	case <-time.After(wait):
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// beat stores a heartbeat and sets s.last. It calls late while the reply is overdue.
//
// It returns errLost in a changed log too: that may lack rows of this ID, or have some that were deleted.
func (s *Session) beat(ctx context.Context, id string, late func(error)) error {
	if s.log != s.tables.followed.Load() { // only this goroutine writes s.log
		return errLost
	}
	at := s.last.version
	if s.last.age() >= s.ttl { // in a re-created bucket, the session's end may have that revision by now
		at = kv.Version{}
	}
	s.last.version = kv.Version{}
	opening, cancel := context.WithTimeout(ctx, s.ttl)
	defer cancel()
	return s.beats.do(opening, func(b kv.Bucket) error {
		stored, err := s.beatUntilReply(ctx, b, sessionPrefix+id, at, late)
		if err == nil {
			s.last = stored
		}
		return err
	})
}

// beatUntilReply starts attempts at intervals until one has a result. The earlier ones keep waiting, because a late reply has
// the revision for the next heartbeat. So one is stored for each round trip, however slow that is.
func (s *Session) beatUntilReply(ctx context.Context, b kv.Bucket, key string, at kv.Version, late func(error)) (receipt, error) {
	type result struct {
		stored receipt
		err    error
	}
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithTimeout(pace.Urgent(ctx, s.ttl), 2*s.ttl) // for a read and a write
	defer cancel()
	results, running := make(chan result), 0
	attempt := func(at kv.Version) {
		running++
		attempts.Go(func() {
			stored, err := beatOnce(ctx, b, key, at)
			select {
			case results <- result{stored, err}:
			case <-ctx.Done():
			}
		})
	}
	began := time.Now()
	noReply := func(cause error) error {
		return fmt.Errorf("a heartbeat has had no reply for %v: %w", time.Since(began).Round(time.Millisecond), cause)
	}
	resend := time.NewTicker(s.ttl / resendsPerTTL)
	defer resend.Stop()
	attempt(at)
	for {
		select {
		case r := <-results:
			running--
			if running == 0 || !errors.Is(r.err, kv.ErrConflict) { // otherwise another attempt may have won
				return r.stored, r.err
			}
		case <-resend.C:
			if time.Since(began) > s.ttl/3 {
				late(noReply(context.DeadlineExceeded))
			}
			attempt(kv.Version{})
		case <-ctx.Done():
			return receipt{}, noReply(ctx.Err())
		}
	}
}

// beatOnce writes a heartbeat over the one at version at. It reads the key only if that is unknown or no longer the last.
func beatOnce(ctx context.Context, b kv.Bucket, key string, at kv.Version) (receipt, error) {
	if !at.IsUnknown() {
		if stored, err := writeBeat(ctx, b, key, at); !errors.Is(err, kv.ErrConflict) {
			return stored, err
		}
	}
	e, err := read(ctx, b, key)
	if err != nil {
		return receipt{}, err
	}
	if !protocol.SessionRenews(!e.Version.IsUnknown(), string(e.Value) != live) {
		return receipt{}, errLost
	}
	return writeBeat(ctx, b, key, e.Version)
}

func writeBeat(ctx context.Context, b kv.Bucket, key string, at kv.Version) (receipt, error) {
	sent := time.Now()
	version, err := b.Update(ctx, key, []byte(live), at, kv.PutOptions{})
	return receipt{version, sent}, err
}
