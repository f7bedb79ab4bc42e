package owners

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/elect"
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

// Removable reports whether the key of a session or a seat may be removed, on condition of the version that was seen. silence
// is how long it has had that version while NATS was available. Its holder takes an absent key for an ended one.
func Removable(ended bool, silence, ttl time.Duration) bool { return ended || silence >= ttl }

// tidier removes the keys of past sessions and seats: regularly while its node is a cleaner, and when a write has found the
// bucket full. That takes no seat, since a full bucket may refuse every write.
type tidier struct {
	// inOwnedTable is for the cleaner, which tidies the bucket of the rows.
	inOwnedTable func(key string) bool
	// wake asks for a pass soon.
	wake   chan struct{}
	seated atomic.Bool
	nodes  atomic.Int64
	// interrupted is set after a possible outage, which starts the count of silence over.
	interrupted atomic.Bool

	// The rest belongs to run.
	beats  heartbeats
	silent map[keyAt]time.Time // since when
}

type keyAt struct {
	key     string
	version kv.Version
}

// note takes the result of any request of the node for its heartbeats.
func (t *tidier) note(err error) {
	if isFull(err) {
		signal(t.wake)
	} else if err != nil {
		t.interrupted.Store(true)
	}
}

func (t *tidier) run(ctx context.Context, r *reporter) {
	defer r.close()
	for t.await(ctx, r) {
		madeRoom, full, err := t.pass(ctx)
		if errors.Is(err, kv.ErrBucketNotFound) || denied(err) && !full { // the bucket's max age may be enough
			r.report(nil)
		} else {
			r.report(err)
		}
		switch {
		case full && !madeRoom:
			pause := pace.Interval(fullPause, fullShare, int(t.nodes.Load()))
			if pause > tidyEvery { // the failure may be over by then; if not, the writes report it
				elect.Sleep(ctx, tidyEvery)
				r.report(nil)
			}
			elect.Sleep(ctx, pause)
		case denied(err): // the server logs each denial
			select {
			case <-t.wake:
				signal(t.wake)
			case <-time.After(refusedWait):
			case <-ctx.Done():
			}
		case err != nil:
			elect.Sleep(ctx, fullPause)
			if t.seated.Load() {
				signal(t.wake) // the next pass shows whether the failure is over
			} else {
				r.report(nil)
			}
		}
	}
}

// await waits until a pass is due. It returns false if ctx has ended.
func (t *tidier) await(ctx context.Context, r *reporter) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-t.wake:
			spread := min(pace.Interval(tick, roundShare, int(t.nodes.Load())), fullSpread)
			return backoff.Sleep(ctx, rand.N(spread)) == nil
		case <-time.After(pace.Jitter(tidyEvery)):
		}
		if t.seated.Load() {
			return true
		}
		t.silent = nil
		r.report(nil)
	}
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
		if full, written, err = b.Room(ctx); err != nil || !full && !t.seated.Load() {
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
	rand.Shuffle(len(due), func(i, j int) { due[i], due[j] = due[j], due[i] })
	if full {
		return due[:min(len(due), fullKeys)]
	}
	return due
}

// ttlOfKey returns the TTL of a session's or a seat's key, and false for any other key.
func ttlOfKey(key string) (time.Duration, bool) {
	if id, ok := strings.CutPrefix(key, sessionPrefix); ok {
		return sessionIDs.TTL(id)
	}
	return seatTTL, strings.HasPrefix(key, seatPrefix)
}
