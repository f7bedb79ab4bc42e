package fleet

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/fold/recovery/restore"
	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has a waiting node's answers to fold recover.

// lastCut holds the times at which a node lost and regained its connection, for the last time before it learned that
// its bucket was lost. It is safe for concurrent use.
type lastCut struct {
	mu        sync.Mutex
	cut, back time.Time
}

// noteCuts maintains r.cuts until ctx ends.
func (r *responder) noteCuts(ctx context.Context, nc *nats.Conn) {
	go func() { // nobody waits for it, since both calls wait for a dial that hangs
		changes := nc.StatusChanged(nats.RECONNECTING, nats.CONNECTED)
		defer nc.RemoveStatusListener(changes)
		for {
			select {
			case status, ok := <-changes:
				if !ok {
					return
				}
				r.cuts.note(status, core.Follower(r.fold).Status().LastWatch)
			case <-ctx.Done():
				return
			}
		}
	}()
}

func (c *lastCut) note(status nats.Status, w follower.WatchEnd) {
	c.mu.Lock()
	defer c.mu.Unlock()

	isCut := c.cut.After(c.back)
	switch {
	case status == nats.CONNECTED && isCut:
		c.back = time.Now()
	case status == nats.RECONNECTING && !isCut && w.Noticed.IsZero():
		c.cut = time.Now()
	}
}

// timeline adds the times of the connection to those of a watch.
func (c *lastCut) timeline(w follower.WatchEnd) shares.Timeline {
	c.mu.Lock()
	defer c.mu.Unlock()
	return shares.Timeline{
		Heard: w.Heard, Ended: w.Ended, BehindSince: w.BehindSince, Noticed: w.Noticed, Cut: c.cut, Back: c.back,
	}
}

// addAccount adds the account of a waiting node to an answer, or marks that as failed.
func (r *responder) addAccount(a *answer) {
	if a.Failed || !a.Node.LostLog {
		return
	}

	f := core.Follower(r.fold)
	facts, err := layout.FactsOf(f.Store())
	s := r.fold.Status()
	watch := f.Status().LastWatch

	// Other audits count as more than a precaution once they are overdue, which they become while the node waits.
	mayHaveMissed := layout.Doubt(facts.Audit) != 0 || facts.PurgeSeen != 0
	hasUnconfirmed := s.Unconfirmed > 0 || facts.UnmarkedTo != 0
	mayHaveEvicted := facts.Cursor.SeenEvicting || facts.Log.AgeLimit > 0

	a.Failed = err != nil
	a.Account = &shares.Account{
		InMemory:     capability.Of(f.Store()).InMemory,
		Loading:      !facts.Loaded(),
		LastRevision: facts.LastMessage().Revision,
		LastWritten:  facts.LastMessage().UnixNano,
		MayLack:      hasUnconfirmed || (mayHaveMissed && !s.RoutineAudit),
		Drops:        facts.Mirror && mayHaveEvicted,
		Rejected:     s.RejectedKeys,
		Fenced:       watch.Fenced,
		WasKilled:    r.wasKilled.Load(),
		Contact:      r.cuts.timeline(watch).Contact(time.Now()),
	}
}

var errContested = errors.New("the node needs the other nodes' answers for some keys")

// unwrittenKey returns a key outside the question's region that the node has yet to write back, or "".
func (r *responder) unwrittenKey(ctx context.Context, q question) (string, error) {
	f, err := r.waitingFor(ctx, q)
	if err != nil {
		return "", err
	}
	others, err := shares.ParseRegion(q.Checked)
	bucket, isBucket := f.Log().(kv.Bucket)
	if err != nil || !isBucket {
		return "", cmp.Or(err, kv.ErrUnsupported)
	}

	share, err := restore.CompareShare(ctx, f.Store(), bucket, f.Scope(), others)
	switch {
	case err != nil:
		return "", err
	case share.First == "" && len(share.Contested) > 0:
		return "", errContested
	}
	return share.First, nil
}
