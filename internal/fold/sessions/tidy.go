package sessions

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// endLife is how long a session's end is kept. A cleaner that misses it waits for the session's TTL instead.
	endLife = 30 * time.Second
	// tidyEvery is the interval of a cleaner's passes. It is also how much longer than its TTL a silent key is kept.
	tidyEvery = time.Minute
	// A pass reads the oldest tidyKeys keys. In a full bucket, where many nodes may be at work, it removes at most fullKeys.
	tidyKeys, fullKeys = 8192, 256
	// fullSpread is the longest time over which the nodes spread their first passes in a full bucket.
	fullSpread = 10 * time.Second
	// After a pass that made no room, a node pauses for fullPause, or for fullShare for each node.
	fullPause, fullShare = 5 * time.Second, time.Second
)

// Bounded is a heartbeat bucket with a size limit. Its writes ignore a TTL that it can't apply. The error of a write that
// does not fit has the method Full() bool.
type Bounded interface {
	kv.Bucket
	// Room reports whether the bucket is full, and the server's time of its last write.
	Room(ctx context.Context) (full bool, written time.Time, err error)
	// Remove removes the key without a marker, unless it was written after that version. It may hold last for a moment first.
	Remove(ctx context.Context, key string, at kv.Version, last []byte) error
	// Grow raises the limit of a full bucket.
	Grow(ctx context.Context) error
}

func isFull(err error) bool {
	var f interface{ Full() bool }
	return errors.As(err, &f) && f.Full()
}

// endOptions returns the options for the write that ends a session.
func endOptions(b kv.Bucket) kv.PutOptions {
	if _, ok := b.(Bounded); ok {
		return kv.PutOptions{TTL: endLife}
	}
	return kv.PutOptions{}
}

// Removable reports whether the key of a session or a lease may be removed, on condition of the version that was seen. silence
// is how long it has had that version while NATS was available. Its holder takes an absent key for an ended one.
func Removable(ended bool, silence, ttl time.Duration) bool { return ended || silence >= ttl }

// tidier removes the keys of past sessions and leases: regularly while its node is a cleaner, and when a write has found the
// bucket full. That takes no lease, since a full bucket may refuse every write.
type tidier struct {
	// inOwnedTable is for the cleaner, which tidies the bucket of the rows.
	inOwnedTable func(key string) bool
	// wanted asks for a pass soon, even without a lease. wake is notified after it is set.
	wanted atomic.Bool
	wake   task.Signal
	cleans atomic.Bool
	// interrupted is set after a possible outage, which starts the count of silence over.
	interrupted atomic.Bool

	// The rest belongs to the task.
	tasks *task.Group
	// notBefore is the end of the pause after a pass that made no room.
	notBefore time.Time
	beats     heartbeats
	silent    map[keyAt]time.Time // since when
}

type keyAt struct {
	key     string
	version kv.Version
}

// note takes the result of any request of the node for its heartbeats.
func (t *tidier) note(err error) {
	if isFull(err) {
		t.wanted.Store(true)
		t.wake.Notify()
	} else if err != nil {
		t.interrupted.Store(true)
	}
}

func (t *tidier) addTo(g *task.Group, rows Bucket) {
	t.tasks, t.beats = g, heartbeats{of: rows}
	g.Add(task.Task{Name: "tidy heartbeats", Part: failure.Heartbeats, Do: t.attempt, Every: task.Pace{Least: tidyEvery}, Wake: []*task.Signal{&t.wake}})
}

// attempt makes a pass if one is due. Otherwise it ends the failure of the last one: if that lasts, the writes report it.
func (t *tidier) attempt(ctx context.Context) (task.Next, error) {
	switch {
	case time.Now().Before(t.notBefore):
		return task.Next{At: t.notBefore, Rest: time.Until(t.notBefore)}, nil
	case t.wanted.Swap(false):
		spread := min(t.tasks.Stretch(task.Pace{Least: tick, Share: roundShare}), fullSpread)
		if err := backoff.Sleep(ctx, jitter.Below(spread)); err != nil {
			return task.Next{}, err
		}
	case !t.cleans.Load():
		t.silent = nil
		return task.Next{}, nil
	}
	madeRoom, full, err := t.pass(ctx)
	var next task.Next
	switch {
	case full && !madeRoom:
		pause := pace.Jitter(t.tasks.Stretch(task.Pace{Least: fullPause, Share: fullShare}))
		t.notBefore, next.Rest = time.Now().Add(pause), min(pause, tidyEvery)
	case denied(err):
		next.Denied = true
	case err != nil:
		next = task.Next{At: time.Now(), Rest: pace.Jitter(fullPause)}
	}
	if errors.Is(err, kv.ErrBucketNotFound) || denied(err) && !full { // the bucket's max age may be enough
		return next, nil
	}
	return next, err
}

// pass removes the keys that are due. It enlarges a full bucket that has none.
func (t *tidier) pass(ctx context.Context) (madeRoom, full bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, tidyEvery)
	defer cancel()
	err = t.beats.do(ctx, func(open kv.Bucket) (err error) {
		b, ok := open.(Bounded)
		if !ok {
			return nil
		}
		var written time.Time
		if full, written, err = b.Room(ctx); err != nil || !full && !t.cleans.Load() {
			return err
		}
		keys, err := oldestKeys(ctx, b)
		if err != nil {
			return err
		}
		due := t.due(keys, written, full)
		if full && len(due) == 0 {
			return b.Grow(ctx)
		}
		madeRoom, err = remove(ctx, b, due)
		return err
	})
	if err != nil {
		err = fmt.Errorf("remove the heartbeats of past sessions: %w", err)
	}
	return madeRoom, full, err
}

// remove removes one key at a time, so that heartbeats don't queue behind it. What takes too long is left to the next pass.
func remove(ctx context.Context, b Bounded, keys []kv.Update) (some bool, err error) {
	began := time.Now()
	for _, u := range keys {
		if time.Since(began) > tidyEvery/2 {
			break
		}
		if err := b.Remove(ctx, u.Key, u.Version, []byte(ended)); err != nil {
			return some, err
		}
		some = true
	}
	return some, nil
}

// oldestKeys returns the last messages of the keys that were written longest ago. A Scan would fail when keys leave meanwhile.
func oldestKeys(ctx context.Context, b kv.Bucket) (all []kv.Update, err error) {
	w, err := b.Open(ctx, kv.OpenRequest{OnGap: kv.GapIgnored})
	if err != nil {
		return nil, err
	}
	defer closeWatch(ctx, w)
	for d := (kv.Delivery{Pending: 1}); d.Pending > 0 && len(all) < tidyKeys; {
		if d, err = w.Next(ctx, kv.Delivery{}, deliveryUpdates, deliveryBytes); err != nil {
			return nil, err
		}
		all = append(all, d.Updates...)
	}
	return all, nil
}

// due returns the keys to remove, in an order that differs between nodes. written is the time of the bucket's last write.
func (t *tidier) due(keys []kv.Update, written time.Time, full bool) (due []kv.Update) {
	before := t.silent
	t.silent = map[keyAt]time.Time{}
	if t.interrupted.Swap(false) {
		before = nil
	}
	for _, u := range keys {
		ttl, ours := ttlOfKey(u.Key)
		over, age := string(u.Value) == ended, written.Sub(u.Time())
		switch {
		case !ours, over && !full && age < 2*endLife:
			continue
		case !over && age < ttl: // nothing shows yet that its holder could have written
			continue
		}
		at := keyAt{u.Key, u.Version}
		since, ok := before[at]
		if !ok {
			since = time.Now()
		}
		t.silent[at] = since
		if Removable(over, time.Since(since), ttl+tidyEvery) {
			due = append(due, u)
		}
	}
	jitter.Shuffle(due)
	if full {
		return due[:min(len(due), fullKeys)]
	}
	return due
}

// ttlOfKey returns the TTL of a session's or a lease's key, and false for any other key.
func ttlOfKey(key string) (time.Duration, bool) {
	if id, ok := strings.CutPrefix(key, sessionPrefix); ok {
		return sessionIDs.TTL(id)
	}
	return leaseTTL, strings.HasPrefix(key, leasePrefix)
}
