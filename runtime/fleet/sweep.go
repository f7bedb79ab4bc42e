package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
)

// Nodes remove expired entries after their heartbeats, so askers of every release see the same roster. The roster's messages
// are in the order of the last heartbeats. A sweep reads them from the oldest, and stops at the first that is on time.

// sweepBatch is how many entries a sweep reads. It reads more only while it removes most of them, so the pace of the
// heartbeats bounds the fleet's other reads.
const sweepBatch = 16

// sweeper is a node's state between two sweeps. The zero value is the state after a break.
type sweeper struct {
	// The node has reached the roster at each heartbeat from since on. That ends if it reconnects, or is not back by due.
	since, due time.Time
	reconnects uint64
	// No message up to the revision lasting can expire. The next sweep continues after the revision cursor.
	lasting, cursor uint64
}

// reached notes that the roster has answered a write. The next one is in about pause.
func (s *sweeper) reached(reconnects uint64, pause time.Duration) {
	now := time.Now()
	if now.After(s.due) || reconnects != s.reconnects {
		*s = sweeper{since: now, reconnects: reconnects}
	}
	s.due = now.Add(late(pause) + beatTimeout)
}

// late returns the age at which a heartbeat with an interval is overdue, despite its jitter.
func late(every time.Duration) time.Duration { return every + every/2 }

// sweep removes expired entries, and reports whether there were any. info is from the last heartbeat, and the next one is
// in pause.
func (n *node) sweep(ctx context.Context, info *jetstream.StreamInfo, pause time.Duration) (madeRoom bool, err error) {
	n.swept.reached(n.js.Conn().Stats().Reconnects, pause)
	reachable := time.Since(n.swept.since)
	allRecent := info.TimeStamp.Sub(info.State.FirstTime) < late(min(n.written.Every, minHeartbeat))
	if reachable < fastestHeartbeat || allRecent {
		return false, nil
	}
	for end := time.Now().Add(pause / 2); time.Now().Before(end); {
		removed, err := n.sweepOnce(ctx, info, reachable)
		madeRoom = madeRoom || removed > 0
		if err != nil {
			return madeRoom, fmt.Errorf("remove expired nodes from the roster: %w", err)
		}
		if removed <= sweepBatch/2 {
			break
		}
	}
	return madeRoom, nil
}

// sweepOnce judges one batch, and returns how many entries this node has removed.
func (n *node) sweepOnce(ctx context.Context, info *jetstream.StreamInfo, reachable time.Duration) (int64, error) {
	entries, err := n.overdue(ctx, info)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, beatTimeout)
	defer cancel()
	var g errgroup.Group
	var count atomic.Int64
	for _, e := range entries {
		g.Go(func() error {
			s := e.silence(info)
			s.Reachable = reachable
			removed, err := n.removeIfExpired(ctx, e, s)
			if removed {
				count.Add(1)
			}
			return err
		})
	}
	err = g.Wait()
	return count.Load(), err
}

// overdue returns the entries of the next batch that are overdue and can expire, and its old delete markers.
func (n *node) overdue(ctx context.Context, info *jetstream.StreamInfo) (entries []entry, err error) {
	s := &n.swept
	for range sweepBatch {
		reading, cancel := context.WithTimeout(ctx, beatTimeout)
		m, err := n.roster.after(reading, s.cursor)
		cancel()
		if err != nil {
			return nil, err
		}
		e := parseEntry(m)
		if silence := e.silence(info); m.Key == "" || silence.Age < late(silence.Every) {
			s.cursor = s.lasting
			break
		}
		if e.ForgetAfter > 0 || e.key == e.secondKey() || e.marker && kv.WritableKey(e.key) == nil {
			entries = append(entries, e)
		} else if s.lasting == s.cursor {
			s.lasting = e.revision
		}
		s.cursor = e.revision
	}
	return entries, nil
}

// silence returns what the entry and the roster's state show by themselves.
func (e entry) silence(info *jetstream.StreamInfo) settle.Silence {
	return settle.Silence{
		ForgetAfter: e.ForgetAfter,
		Every:       cmp.Or(e.Every, pace.Interval(minHeartbeat, pace.Heartbeat, int(info.State.NumSubjects))),
		Second:      e.key == e.secondKey(),
		Age:         info.TimeStamp.Sub(e.written),
	}
}

// removeIfExpired completes s if it may be that of an expired entry, and acts on it.
func (n *node) removeIfExpired(ctx context.Context, e entry, s settle.Silence) (removed bool, err error) {
	if e.marker {
		return n.roster.remove(ctx, e, n.created)
	}
	if !settle.EntryExpired(s) {
		return false, nil
	}
	if s.Second { // if the process that had the name has left, this is the node's only entry
		first, err := n.roster.Entry(ctx, e.Name)
		if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			return false, err
		}
		s.Second = parseEntry(first).Instance != ""
	}
	if s.Answers, err = n.origin.ping(ctx, e.Instance); err != nil {
		return false, err
	}
	if nc := n.js.Conn(); !nc.IsConnected() || nc.Stats().Reconnects != n.swept.reconnects { // the answer may be lost
		s.Reachable = 0
	}
	if !settle.EntryExpired(s) {
		return false, nil
	}
	return n.roster.remove(ctx, e, n.created)
}
