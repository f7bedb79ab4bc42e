package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file handles writes during elections and leader changes.

const (
	// Retry limit and backoff for transient rejections.
	writeAttempts  = 10
	writeWaitFirst = 5 * time.Millisecond
	writeWaitMost  = 500 * time.Millisecond
)

var (
	errNoLeader      = errors.New("the bucket has no stream leader that accepts writes")
	errLeaderChanged = errors.New("the bucket's stream leader changed")
	errNoReply       = errors.New("the bucket's stream leader answers requests, but has not answered the write")
)

const (
	// leastOverdue is the shortest time after which a write's reply is overdue. A slow link gets up to resendEvery.
	leastOverdue = 500 * time.Millisecond
	// replyLost is when a reply counts as lost although the leader is the same, as after a leaf node has reconnected.
	// A leader that is only slow should have answered by then, since a refusal of the next attempt proves less.
	replyLost = 6 * time.Second
)

// replyIsLost reports whether err ended the wait for a reply that another attempt may get.
func replyIsLost(err error) bool {
	return errors.Is(err, errLeaderChanged) || errors.Is(err, errNoReply) || errors.Is(err, nats.ErrDisconnected) ||
		isSocketError(err)
}

// leaderless reports whether err means that no leader received the message.
func leaderless(err error) bool {
	if api, ok := errors.AsType[*APIError](err); ok {
		return api.Code == 503 && strings.Contains(api.Description, "not leader")
	}
	return errors.Is(err, nats.ErrNoResponders)
}

// retries paces the attempts of one write.
type retries struct {
	op, key       string
	sent, refused int
	missing       bool // the last lookup found no stream
	corrected     bool // the next attempt expects another revision, as a create does after it has found a tombstone
}

// next waits before the retry of a write that was not stored, or returns an error to give up. Rejections by a leader
// count towards writeAttempts; an election may last until ctx is done.
func (r *retries) next(ctx context.Context, b *Bucket, why error) error {
	r.sent++
	if r.sent == 1 && r.corrected { // a pause would gain nothing
		r.refused++
		return nil
	}
	electing := false
	if leaderless(why) {
		ask, cancel := context.WithTimeout(ctx, leaderWait+time.Second) // long enough to count as a stall
		_, err := b.readSettings(ask)
		cancel()
		missing := errors.Is(err, kv.ErrBucketNotFound)
		if missing && r.missing {
			return fmt.Errorf("%s: nothing stored: %w: %w", r.op, err, why)
		}
		r.missing, electing = missing, err != nil
		why = fmt.Errorf("%w: %w", errNoLeader, why)
	}
	if !electing {
		r.refused++
	}
	if r.refused < writeAttempts {
		err := backoff.Sleep(ctx, backoff.Double(writeWaitFirst, r.sent-1, writeWaitMost))
		if err == nil {
			return nil
		}
		why = fmt.Errorf("%w: %w", why, err)
	}
	return &kv.NotWrittenError{Op: r.op, Key: r.key, Attempts: r.sent, Err: why}
}

// readAgain reports whether a write's read failed only because the connection moved to another server.
func (b *Bucket) readAgain(ctx context.Context, err error) bool {
	if b.api.isUrgent(ctx) { // it does not wait for the connection, since a second one may be quicker
		return errors.Is(err, nats.ErrDisconnected) && backoff.Sleep(ctx, writeWaitFirst) == nil
	}
	return errors.Is(err, nats.ErrDisconnected) && ctx.Err() == nil && b.connected(ctx) == nil
}

// leaderOf identifies the stream's leader and, from nats-server 2.12 on, its term. It is "" for none.
func leaderOf(info *jetstream.StreamInfo) string {
	if c := info.Cluster; c != nil && c.Leader != "" {
		return fmt.Sprint(c.Leader, " ", c.LeaderSince)
	}
	return ""
}

// askLeader waits until the settings are those that a stream leader has reported since a time. All waiting writes share
// one request.
func (b *Bucket) askLeader(ctx context.Context, since time.Time) error {
	select {
	case b.asking <- struct{}{}:
		defer func() { <-b.asking }()
	case <-ctx.Done():
		return b.api.withDialFailure(ctx.Err())
	}
	for !b.settings.Load().read.After(since) {
		if _, err := b.readSettings(ctx); !errors.Is(err, nats.ErrDisconnected) || ctx.Err() != nil {
			return err
		}
	}
	return nil
}

// awaitLeader waits while the bucket is known to have no leader. Behind a leaf node or an import, no server reports
// that nobody has got a message, so its outcome would be unknown.
func (b *Bucket) awaitLeader(ctx context.Context) error {
	since := b.api.reach.leaderless.Load()
	if since == nil || b.api.heartbeats || b.api.isUrgent(ctx) {
		return nil
	}
	if err := b.askLeader(ctx, *since); err != nil && ctx.Err() != nil {
		return bucket.NotWritten(fmt.Errorf("%w: %w", errNoLeader, err))
	}
	return nil // after any other error, the attempt itself finds out what is wrong
}

// whileLeading returns a context that also ends, with errLeaderChanged, when an answer is overdue and the stream has a
// new leader. The answer of a leader that hung or was cut off would never come.
//
// While the caller can repeat its write, the context ends sooner, and also with errNoReply.
func (b *Bucket) whileLeading(ctx context.Context, repeatsUntil time.Time) (_ context.Context, stop func()) {
	if b.unreplicated() {
		return ctx, func() {}
	}
	reach, sent := b.api.reach, time.Now()
	before, acked, patience := cmp.Or(reach.lastInfo(), b.settings.Load().StreamInfo), reach.acked.Load(), resendEvery
	if reach.isReplicated() && !b.api.heartbeats {
		patience = reach.replyPatience()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	overdue := time.AfterFunc(patience, func() {
		since := sent.Add(patience / 2)
		if reach.acked.Load() == acked && !b.settings.Load().read.After(since) {
			reach.noteLeaderless()
		}
		for changed := false; ctx.Err() == nil; {
			err := b.askLeader(ctx, since) // without an answer the write goes on waiting
			since = time.Now()
			leader := leaderOf(b.settings.Load().StreamInfo)
			changed = changed || (err == nil && leader != "" && leader != leaderOf(before))
			repeats := since.Add(patience).Before(repeatsUntil)
			switch waited := since.Sub(sent); {
			case b.unreplicated():
				return
			case err != nil:
			case changed && (repeats || waited >= resendEvery):
				cancel(errLeaderChanged)
			case repeats && waited >= replyLost:
				if backoff.Sleep(ctx, patience) == nil { // after a stall, both replies come at once
					cancel(errNoReply)
				}
			}
			_ = backoff.Sleep(ctx, resendEvery/2)
		}
	})
	return ctx, func() {
		overdue.Stop()
		cancel(nil)
	}
}

func (b *Bucket) unreplicated() bool {
	s := b.recentSettings()
	return s != nil && s.Config.Replicas <= 1
}
