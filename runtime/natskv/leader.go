package natskv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file handles writes during elections and leader changes.

const (
	// Retry limit and backoff for transient rejections.
	writeAttempts = 10
	writeWaitMost = 500 * time.Millisecond
)

// replyIsLost reports whether err ended the wait for a reply that another attempt may get.
func replyIsLost(err error) bool {
	return errors.Is(err, kvstream.ErrLeaderChanged) || errors.Is(err, kvstream.ErrNoReply) ||
		errors.Is(err, nats.ErrDisconnected) || jsclient.IsSocketError(err)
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
	// isCrowdedOut is true if the conditions hold, and the last attempt has only met another write in flight. On a
	// cluster, each transaction that has read a key causes that, and any number of them may.
	isCrowdedOut bool
}

// next waits before the retry of a write that was not stored, or returns an error to give up. Rejections by a leader
// count towards writeAttempts; an election may last until ctx is done.
func (r *retries) next(ctx context.Context, b *Bucket, why error) error {
	r.sent++
	if r.sent == 1 && r.corrected { // a pause would gain nothing
		r.refused++
		return nil
	}
	if r.isCrowdedOut {
		r.isCrowdedOut = false
		if err := bucket.Pause(ctx, r.sent); err != nil {
			return &kv.NotWrittenError{Op: r.op, Key: r.key, Attempts: r.sent, Err: fmt.Errorf("%w: %w", why, err)}
		}
		return nil
	}
	electing := false
	if leaderless(why) {
		ask, cancel := context.WithTimeout(ctx, jsclient.LeaderWait+time.Second) // long enough to count as a stall
		_, err := b.stream.ReadSettings(ask)
		cancel()
		missing := errors.Is(err, kv.ErrBucketNotFound)
		if missing && r.missing {
			return fmt.Errorf("%s: nothing stored: %w: %w", r.op, err, why)
		}
		r.missing, electing = missing, err != nil
		why = fmt.Errorf("%w: %w", kvstream.ErrNoLeader, why)
	}
	if !electing {
		r.refused++
	}
	if r.refused < writeAttempts {
		err := backoff.Sleep(ctx, backoff.Double(kvstream.WriteWaitFirst, r.sent-1, writeWaitMost))
		if err == nil {
			return nil
		}
		why = fmt.Errorf("%w: %w", why, err)
	}
	return &kv.NotWrittenError{Op: r.op, Key: r.key, Attempts: r.sent, Err: why}
}
