package sessions

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	lockKey = "lock"
	// releasedLife is how long the key of a released lock is kept. It is the shortest TTL that a server accepts.
	releasedLife = time.Second
	// removeTimeout limits the write that gives it that life.
	removeTimeout = 5 * time.Second
	// maxLockRivals limits the pause of a woken waiter, which would otherwise grow with the waiters for other locks.
	maxLockRivals = 8
	// maxRaces is how many claims TryLock loses before it takes the lock for held, even if no read has shown a holder.
	maxRaces = 8
)

// LockBucket is a heartbeat bucket on a server.
type LockBucket interface {
	Bounded
	// WriteLock is Update with a TTL. expires is false if the bucket can't apply it.
	WriteLock(
		ctx context.Context, key string, value []byte, at kv.Version, ttl time.Duration,
	) (_ kv.Version, expires bool, err error)
	// RoomForLocks returns an error with the method Full() bool if more keys could crowd out the heartbeats.
	RoomForLocks(ctx context.Context) error
}

// takenError is the [ErrTaken] of a lock.
type takenError string

const (
	errHeldElsewhere takenError = "another process holds the lock"
	errHeldHere      takenError = "another call on this node holds the lock, or waits for it"
)

func (e takenError) Error() string        { return string(e) }
func (e takenError) Is(target error) bool { return target == ErrTaken }

// lock implements elect.Target with a lease, like namedElection. But its key goes soon after a release, so an absent
// key is a free lock, and a holder that finds its key absent has lost it.
type lock struct {
	*Candidate
	key string

	// seen is the key's state at the last read or write. isNew is true if a claim has just stored it.
	seen  elect.Seen
	isNew bool
	// readAt is when the last read was sent.
	readAt time.Time
	// races counts the lost claims.
	races int
	// unfitSince is zero unless the node was unfit at the last call of awaitFit. It must then apply goal.
	unfitSince time.Time
	goal       uint64
}

func (l *lock) do(ctx context.Context, f func(kv.Bucket) error) error {
	return l.Turn.locks.do(ctx, l.Bucket, f)
}

func (l *lock) Read(ctx context.Context) (seen elect.Seen, err error) {
	if l.isNew {
		l.isNew = false
		return l.seen, nil
	}
	err = l.do(ctx, func(b kv.Bucket) error {
		written, err := l.load(ctx, b)
		seen = l.seen
		if err != nil {
			return err
		}
		seen.Resigned, err = l.isFree(ctx, b, written)
		return err
	})
	if seen.Token == "" { // the campaign would wait for the last holder that it has seen
		seen.Token, seen.Resigned = ended, true
	}
	return seen, err
}

// isFree reports whether the holder in l.seen has released the lock, or has been silent for its TTL. written is the
// server's time of its last heartbeat.
//
// The node's own count is safe whatever the clocks do. Lock believes the server's clock only once that count shows a
// missed heartbeat. TryLock can't wait for that.
func (l *lock) isFree(ctx context.Context, b kv.Bucket, written time.Time) (bool, error) {
	if l.seen.Token == "" || l.seen.Resigned {
		l.Turn.locks.holders.forget(l.key)
		return true, nil
	}
	since := l.Turn.locks.holders.silentSince(l.key, l.seen)
	if elect.LeaseExpired(l.seen.Token, since, l.readAt) {
		return true, nil
	}
	if !l.Tries() && !elect.LeaseSuspect(l.seen.Token, l.readAt.Sub(since)) {
		return false, nil
	}
	info, err := b.Info(ctx)
	return elect.LeaseExpired(l.seen.Token, written, info.ServerTime), err
}

// load reads the key into l.seen, and returns the server's time of its last write.
func (l *lock) load(ctx context.Context, b kv.Bucket) (written time.Time, err error) {
	l.readAt = time.Now()
	e, err := read(ctx, b, l.key)
	if err != nil {
		return written, err
	}
	l.seen = seenIn(e.Version, string(e.Value))
	if e.UnixNano != 0 {
		written = e.Time()
	}
	return written, nil
}

// awaitFit reports whether the node may claim the lock. One that can't catch up would hold it without working. Unlike
// an election, it goes by the revisions that the node has heard of, and spares each call a request.
func (l *lock) awaitFit(ctx context.Context, patience time.Duration) (bool, error) {
	if unapplied := l.Unapplied(); l.unfitSince.IsZero() || unapplied < l.goal {
		l.goal = unapplied
	}
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if unfit := l.Applied(waiting, l.goal); unfit != nil {
		if l.unfitSince.IsZero() {
			l.unfitSince = time.Now()
		}
		if time.Since(l.unfitSince) > CatchUpTimeout {
			return false, unfit
		}
		<-waiting.Done()
		return false, nil
	}
	l.unfitSince = time.Time{}
	return true, nil
}

// awaitRoom returns nil once the bucket has room for the claim.
func (l *lock) awaitRoom(ctx context.Context) error {
	if hasKey := l.seen.Fence != 0; hasKey {
		return nil
	}
	return l.do(ctx, func(b kv.Bucket) error { return l.Turn.locks.awaitRoom(ctx, b, l.key) })
}

func (l *lock) Claim(ctx context.Context, token string, after uint64) error {
	err := l.do(ctx, func(b kv.Bucket) error {
		_, err := l.write(ctx, b, after, token, l.TTL+namedLife)
		return err
	})
	l.isNew = err == nil
	if !errors.Is(err, kv.ErrConflict) {
		return err
	}
	if l.races++; l.Tries() && l.races >= maxRaces {
		return elect.ErrLed
	}
	return nil
}

func (l *lock) Beat(ctx context.Context, token string, resign bool) error {
	value := token
	if resign {
		value = resignation(token)
	}
	return l.do(ctx, func(b kv.Bucket) error {
		for attempt := 0; ; attempt++ {
			if l.seen.Token != token || l.seen.Resigned {
				l.Turn.Replaced = true
				return elect.ErrReplaced
			}
			expires, err := l.write(ctx, b, l.seen.Fence, value, l.TTL+namedLife)
			if err == nil && resign {
				return l.remove(ctx, b, value, expires)
			}
			if !errors.Is(err, kv.ErrConflict) || attempt == 2 {
				return err
			}
			// A rival has the key, or a heartbeat without a reply was stored.
			if _, err := l.load(ctx, b); err != nil {
				return err
			}
		}
	})
}

// write stores value on condition of the key's revision, and records it in l.seen.
func (l *lock) write(
	ctx context.Context, b kv.Bucket, revision uint64, value string, life time.Duration,
) (expires bool, err error) {
	at := versionAt(revision)
	var stored kv.Version
	if server, ok := b.(LockBucket); ok {
		stored, expires, err = server.WriteLock(ctx, l.key, []byte(value), at, life)
	} else {
		stored, err = b.Update(ctx, l.key, []byte(value), at, kv.PutOptions{TTL: life})
		expires = true
	}
	if err == nil {
		l.seen = seenIn(stored, value)
	}
	return expires, err
}

// remove removes the key of a released lock. That takes a second write: once a key's last message is gone, a server's
// crash can bring back the one before, which must not be a heartbeat.
//
// If the release expires by itself, the caller need not wait, and a further call on the node saves the write. Otherwise
// only the role session may remove it.
func (l *lock) remove(ctx context.Context, b kv.Bucket, value string, expires bool) error {
	if expires {
		l.Turn.queue.whenIdle = func() {
			ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
			defer cancel()
			_, _ = l.write(ctx, b, l.seen.Fence, value, releasedLife) // a rival may have the key by now
		}
		return nil
	}
	server, ok := b.(LockBucket)
	if !ok || l.Turn.locks.removalDenied.Load() {
		return nil
	}
	err := server.Remove(ctx, l.key, versionAt(l.seen.Fence), []byte(value))
	if denied(err) { // the server logs each denial
		l.Turn.locks.removalDenied.Store(true)
		l.Log.Warn("fold: the keys of released locks stay for a week, since their bucket has no message TTLs",
			"err", err, "hint", "give this node's user the role session")
		return nil
	}
	return err
}

func (l *lock) Retries(err error) bool { return !Permanent(err) }
