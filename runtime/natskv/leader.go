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
	"github.com/typedfold/fold/runtime/protocol"
)

// This file handles writes during elections and leader changes, and replies from a stale leader. Such a leader has been
// replaced, but still answers from its old copy of the stream:
//
//	revision 7   a = 1    the last write that server A has; A is then cut off, and B is elected
//	revision 8   a = 2    stored by B
//	Update(a, at 8)       reaches A, which refuses it: the key is at revision 7
//
// Without a check the caller would get a conflict, although it has presented the key's current revision.
//
// So a refusal that names an older revision than the caller's is checked with a leader that is in contact with its majority.
// Here B answers in place of A, so the write is sent again. If no such leader answers, the caller gets a *kv.NotWrittenError,
// which is safe to retry.

const (
	// Retry limit and backoff for transient rejections.
	writeAttempts  = 10
	writeWaitFirst = 5 * time.Millisecond
	writeWaitMost  = 500 * time.Millisecond
)

var (
	errNoLeader      = errors.New("the bucket has no primary that accepts writes")
	errLeaderChanged = errors.New("the bucket's primary changed")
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

// mayBeStale reports whether an old leader could give the refusal err where the current one would not, and returns the
// revision that the caller presented. A revision beyond the presented one is a conflict on every later leader too.
func mayBeStale(err error) (presented uint64, ok bool) {
	if e, ok := errors.AsType[*kv.ConflictError](err); ok {
		return e.Expected.Seq(), e.Expected.IsUnknown() || e.Current.Seq() < e.Expected.Seq()
	}
	if e, ok := errors.AsType[*kv.MatchError](err); ok {
		return e.Want, e.Got < e.Want
	}
	if e, ok := errors.AsType[*kv.FenceMovedError](err); ok {
		return e.Want, e.Got < e.Want
	}
	return 0, errors.Is(err, kv.ErrKeyExists)
}

// confirmed runs write, and runs it again if its refusal may have come from an old leader. Only a leader in contact
// with its majority answers readSettings. One that lacks the presented revision must also store a message.
func (b *Bucket) confirmed(ctx context.Context, op, key string, write func() (kv.Version, error)) (kv.Version, error) {
	before := b.settings.Load()
	v, refusal := write()
	presented, doubt := mayBeStale(refusal)
	if !doubt || b.unreplicated() {
		return v, refusal
	}
	info, err := b.readSettings(ctx)
	switch {
	case err != nil:
	case info.Config.Replicas <= 1:
		return v, refusal
	case info.State.LastSeq < presented:
		err = b.storeProof(ctx)
	case leaderOf(info) == leaderOf(before.StreamInfo):
		return v, refusal
	}
	if err != nil {
		return v, unconfirmed(op, key, err)
	}
	return write()
}

func (b *Bucket) unreplicated() bool {
	s := b.recentSettings()
	return s != nil && s.Config.Replicas <= 1
}

func unconfirmed(op, key string, err error) error {
	if lost, ok := errors.AsType[*OutcomeUnknownError](err); ok { // of the proof, not of the caller's write
		err = lost.Err
	}
	return &kv.NotWrittenError{Op: op, Key: key, Attempts: 1, Err: fmt.Errorf("the server that answered may no longer lead the bucket: %w", err)}
}

var _ kv.LeaderConfirmer = (*Bucket)(nil)

// ConfirmLeader stores a delete marker on a reserved key if the bucket is replicated. See kv.LeaderConfirmer.
func (b *Bucket) ConfirmLeader(ctx context.Context) error {
	ctx, cancel := b.deadline(ctx)
	defer cancel()
	b, err := b.writeTarget(ctx)
	if err != nil || b.unreplicated() {
		return err
	}
	info, err := b.readSettings(ctx)
	if err == nil && info.Config.Replicas > 1 {
		err = b.storeProof(ctx)
	}
	if err != nil {
		return unconfirmed("confirm leader", "", err)
	}
	return nil
}

// storeProof writes a delete marker, so that other clients list no new key. If the bucket is full or the key is denied,
// the leader's own view of its followers has to do.
func (b *Bucket) storeProof(ctx context.Context) error {
	_, h := deleteHeader(false)
	_, err := b.writeCheck(ctx, "confirm leader", nil, h, 0)
	if apiCode(err) != 0 || errors.Is(err, nats.ErrPermissionViolation) {
		if _, lookup := b.readSettings(ctx); lookup == nil {
			return nil
		}
	}
	return err
}

// writeCheck writes a check key. Storing that twice does no harm, so it is sent again when no answer comes.
func (b *Bucket) writeCheck(ctx context.Context, op string, value []byte, h nats.Header, fence uint64) (kv.Version, error) {
	key := kv.CheckKey(int(b.checks.Load() % protocol.FenceKeys))
	for wait := resendEvery; ; wait += writeWaitMost { // grows, for a leader that is only slow
		try, cancel := context.WithTimeout(ctx, wait)
		v, err := b.writeAt(try, op, key, value, h, atAny, fence)
		cancel()
		lost := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, nats.ErrDisconnected) || errors.Is(err, errLeaderChanged)
		if !lost || backoff.Sleep(ctx, writeWaitFirst) != nil {
			return v, err
		}
	}
}
