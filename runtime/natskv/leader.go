package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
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
	// replyLost is when a reply counts as lost although the leader is the same, as after a leaf node has reconnected.
	// A leader that is only slow should have answered by then, since a refusal of the next attempt proves less.
	replyLost = 6 * time.Second
)

// replyIsLost reports whether err ended the wait for a reply that another attempt may get.
func replyIsLost(err error) bool {
	return errors.Is(err, errLeaderChanged) || errors.Is(err, errNoReply) || errors.Is(err, nats.ErrDisconnected) ||
		jsclient.IsSocketError(err)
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
		ask, cancel := context.WithTimeout(ctx, jsclient.LeaderWait+time.Second) // long enough to count as a stall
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
	if b.api.IsUrgent(ctx) { // it does not wait for the connection, since a second one may be quicker
		return errors.Is(err, nats.ErrDisconnected) && backoff.Sleep(ctx, writeWaitFirst) == nil
	}
	return errors.Is(err, nats.ErrDisconnected) && ctx.Err() == nil && b.connected(ctx) == nil
}

// askLeader waits until the settings are those that a stream leader has reported since a time. All waiting writes share
// one request.
func (b *Bucket) askLeader(ctx context.Context, since time.Time) error {
	select {
	case b.asking <- struct{}{}:
		defer func() { <-b.asking }()
	case <-ctx.Done():
		return b.api.WithDialFailure(ctx.Err())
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
	since := b.api.Reach.Leaderless.Load()
	if since == nil || b.api.Heartbeats || b.api.IsUrgent(ctx) {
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
	reach, sent := b.api.Reach, time.Now()
	before, acked, patience := cmp.Or(reach.LastInfo(), b.settings.Load().StreamInfo), reach.Acked.Load(), jsclient.ResendEvery
	if reach.IsReplicated() && !b.api.Heartbeats {
		patience = reach.ReplyPatience()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	overdue := time.AfterFunc(patience, func() {
		since := sent.Add(patience / 2)
		if reach.Acked.Load() == acked && !b.settings.Load().read.After(since) {
			reach.NoteLeaderless()
		}
		for changed := false; ctx.Err() == nil; {
			err := b.askLeader(ctx, since) // without an answer the write goes on waiting
			since = time.Now()
			leader := jsclient.LeaderOf(b.settings.Load().StreamInfo)
			changed = changed || (err == nil && leader != "" && leader != jsclient.LeaderOf(before))
			repeats := since.Add(patience).Before(repeatsUntil)
			switch waited := since.Sub(sent); {
			case b.unreplicated():
				return
			case err != nil:
			case changed && (repeats || waited >= jsclient.ResendEvery):
				cancel(errLeaderChanged)
			case repeats && waited >= replyLost:
				if backoff.Sleep(ctx, patience) == nil { // after a stall, both replies come at once
					cancel(errNoReply)
				}
			}
			_ = backoff.Sleep(ctx, jsclient.ResendEvery/2)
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
