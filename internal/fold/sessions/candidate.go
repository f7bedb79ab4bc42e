package sessions

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
)

// CatchUpTimeout is how far a candidate's fold may lag, and so how long a winner keeps the others waiting while it catches up.
const CatchUpTimeout = 30 * time.Second

// Candidate is a node's part in one election of a bucket. It is for one goroutine.
type Candidate struct {
	Bucket Bucket
	// Name is that of an election without a fence, or "".
	Name string
	TTL  time.Duration
	// Turn is set if Name is that of a lock.
	Turn *Turn
	// Scopes is set in a named election whose candidates may have different parts of a table.
	Scopes *Scopes
	// Lingers and Resigned are as in elect.Options.
	Lingers  bool
	Resigned string
	// Cursor returns the revision that the node's fold has reached.
	Cursor func() uint64
	// Unapplied returns the last revision that the fold has heard of, or 0 if it is hardly behind that.
	Unapplied func() uint64
	// Applied waits until the fold has applied a revision. If ctx ends first, its error describes the fold's state.
	Applied func(ctx context.Context, revision uint64) error
	Tasks   *task.Group
	Role    *CampaignRole
	Log     *slog.Logger
}

// Tries reports whether the candidate is a call of TryLock, which neither waits for a rival nor retries.
func (c *Candidate) Tries() bool { return c.Turn != nil && c.Turn.try }

// Campaign runs elect.Campaign. It reports the failures of the campaign and of the term to Tasks.
func (c *Candidate) Campaign(ctx context.Context) (*elect.Term, error) {
	r := &campaign{Candidate: c, reads: c.Tasks.Failures.Reporter(failure.Heartbeats), writes: c.Tasks.Failures.Reporter(failure.Heartbeats)}
	w := &waker{beats: heartbeats{of: c.Bucket}}
	beats := heartbeats{of: c.Bucket, create: true}
	watching, stop := context.WithCancel(ctx)
	defer stop()
	o := elect.Options{
		Lease: c.Name != "", Lingers: c.Lingers, Try: c.Tries(), Resigned: c.Resigned, Ready: r.ready, Saw: c.Role.Saw,
		Wake: func() <-chan struct{} { return w.start(watching) },
	}
	switch {
	case c.Turn != nil:
		l := &lock{Candidate: c, key: prefixOfName(c.Name) + lockKey}
		r.Target, c.Turn.Replaced = l, false
		w.prefix, w.claimTime, w.maxRivals, w.beats.open = l.key, leaseTime, maxLockRivals, c.Turn.locks.opened()
		o.Ready = func(ctx context.Context, patience time.Duration) (bool, error) {
			if fit, err := l.awaitFit(ctx, patience); !fit {
				return false, err
			}
			err := r.report(r.writes, l.awaitRoom(ctx))
			return err == nil, err
		}
	case c.Name == "":
		r.Target = &election{bucket: c.Bucket, beats: beats}
		w.prefix, w.claimTime = leaderKey, fenceTime
	default:
		w.prefix, w.claimTime = prefixOfName(c.Name), leaseTime
		named := &namedElection{key: w.prefix + leaderKey, ttl: c.TTL, beats: beats}
		r.Target = named
		if c.Scopes != nil {
			r.Target = &scopedElection{namedElection: named, scopes: c.Scopes, noteKey: w.prefix + scopeKey}
		}
	}
	term, err := o.Campaign(ctx, r, c.TTL)
	if err != nil {
		r.close()
		if errors.Is(err, elect.ErrLed) {
			err = errHeldElsewhere
		}
		return nil, err
	}
	context.AfterFunc(term.Beating(), r.close)
	return term, nil
}

// campaign is one call of Campaign. It reports the results of its requests, except for an error that Campaign returns.
type campaign struct {
	*Candidate
	elect.Target
	reads, writes *failure.Reporter
	seen          elect.Seen
	leads         bool

	// goal is the bucket's last revision at goalAt, which is zero unless the candidate is waiting for its fold.
	goal   uint64
	goalAt time.Time
	warned bool
}

// ready reports whether the fold has applied what the bucket held when the claim became due.
func (r *campaign) ready(ctx context.Context, patience time.Duration) (bool, error) {
	last, err := r.lastRevision(ctx)
	if err != nil {
		return false, r.report(r.writes, err)
	}
	if time.Since(r.goalAt) > CatchUpTimeout || last < r.goal {
		r.goal, r.goalAt = last, time.Now()
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	behind := r.Applied(ctx, r.goal)
	r.Role.Unfit(behind)
	if behind == nil {
		r.goalAt, r.warned = time.Time{}, false
		return true, nil
	}
	if !r.warned && time.Since(r.goalAt) > time.Second {
		r.warned = true
		r.Log.Warn("fold: nobody leads, and this node is not fit to campaign", "err", behind)
	}
	<-ctx.Done()
	return false, nil
}

// lastRevision returns the bucket's, or an error if the fold is beyond it. A candidate finds a re-created or rewound bucket
// vacant before its fold notices the change. It would fence that bucket, and take its old rows for caught up.
func (r *campaign) lastRevision(ctx context.Context) (uint64, error) {
	cursor := r.Cursor()
	info, err := r.Bucket.Info(ctx)
	if err == nil && info.Last < cursor {
		err = fmt.Errorf("bucket %q ends at revision %d, below the node's %d; it may have been re-created or rewound",
			r.Bucket.Name(), info.Last, cursor)
	}
	return info.Last, err
}

func (r *campaign) Read(ctx context.Context) (elect.Seen, error) {
	seen, err := r.Target.Read(ctx)
	if err == nil && seen != r.seen { // a leader's write was stored, so a failed claim is not sent again
		r.seen, r.goalAt = seen, time.Time{}
		r.writes.Report(nil)
		if r.Cursor() >= r.goal {
			r.Role.Unfit(nil)
		}
	}
	return seen, r.report(r.reads, err)
}

func (r *campaign) Claim(ctx context.Context, token string, after uint64) error {
	return r.report(r.writes, r.Target.Claim(ctx, token, after))
}

func (r *campaign) Beat(ctx context.Context, token string, resign bool) error {
	r.leads = true
	return r.report(r.writes, r.Target.Beat(ctx, token, resign))
}

func (r *campaign) report(to *failure.Reporter, err error) error {
	if errors.Is(err, elect.ErrReplaced) {
		return err
	}
	if isReturned := Permanent(err) || r.Tries(); r.leads || !isReturned {
		to.Report(err)
	}
	if !r.leads {
		r.Role.Tried(err)
	}
	return err
}

func (r *campaign) close() {
	r.reads.Close()
	r.writes.Close()
}
