package natskv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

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
)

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
		ask, cancel := context.WithTimeout(ctx, leaderWait+time.Second) // long enough to try another server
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

// whileLeading returns a context that also ends, with errLeaderChanged, when an answer is overdue and the stream has a
// new leader. The answer of a leader that hung or was cut off would never come.
func (b *Bucket) whileLeading(ctx context.Context) (_ context.Context, stop func()) {
	before := b.settings.Load()
	if b.unreplicated() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	overdue := time.AfterFunc(resendEvery, func() {
		for ctx.Err() == nil {
			if b.checkingLeader.CompareAndSwap(false, true) { // one request for all waiting writes
				_, _ = b.readSettings(ctx) // without an answer the write goes on waiting
				b.checkingLeader.Store(false)
			}
			if b.unreplicated() {
				return
			}
			if now := leaderOf(b.settings.Load().StreamInfo); now != "" && now != leaderOf(before.StreamInfo) {
				cancel(errLeaderChanged)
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
