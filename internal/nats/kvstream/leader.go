package kvstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// WriteWaitFirst is the first pause after a transient failure.
	WriteWaitFirst = 5 * time.Millisecond
	// replyLost is when a reply counts as lost although the leader is the same, as after a leaf node has reconnected.
	// A leader that is only slow should have answered by then, since a refusal of the next attempt proves less.
	replyLost = 6 * time.Second
)

// silenceLife is how long a replica that was silent counts as silent, before the stream's info is read again.
const silenceLife = time.Second

var (
	ErrNoLeader      = errors.New("the bucket has no stream leader that accepts writes")
	ErrLeaderChanged = errors.New("the bucket's stream leader changed")
	ErrNoReply       = errors.New("the bucket's stream leader answers requests, but has not answered the write")
)

// codeStreamOffline is a cluster's answer while the server of a stream's only replica is down.
const codeStreamOffline = 10118

// ReadThroughRestart calls read again while it fails because the connection is down or the bucket's server restarts.
// All calls share one deadline.
func (st *Stream) ReadThroughRestart(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := st.Deadline(ctx)
	defer cancel()

	for {
		err := read(ctx)

		var pause time.Duration
		switch {
		case errors.Is(err, nats.ErrDisconnected): // behind a proxy, nats.go reports that after each failed handshake
			pause = WriteWaitFirst
		case st.isRestarting(err):
			pause = backoff.Shorten(2 * jsclient.NoLeaderPause)
		default:
			return err
		}

		if down := st.AwaitConnection(ctx); down != nil {
			return fmt.Errorf("%w: %w", err, down)
		}
		if ended := backoff.Sleep(ctx, pause); ended != nil {
			return fmt.Errorf("%w: %w", err, ended)
		}
	}
}

// isRestarting reports whether err may mean that the server of the only replica is stopping or down. A server stops
// JetStream before it closes its connections. Behind a leaf node, no responders means that the link is down.
func (st *Stream) isRestarting(err error) bool {
	if !errors.Is(err, nats.ErrNoResponders) {
		return jsclient.Code(err) == codeStreamOffline
	}

	info := st.API.Reach.LastInfo()
	if info == nil || st.API.Heartbeats {
		return false
	}
	// The name of the server, which shows whether the stream is local, is known only while it is connected.
	return !st.API.Conn.IsConnected() || jsapi.Local(st.API.Conn, info)
}

// AwaitConnection waits while the client reconnects. If ctx ends first, the error says why the connection is down.
// An urgent request does not wait, since it can take a second connection.
func (st *Stream) AwaitConnection(ctx context.Context) error {
	for !st.API.IsUrgent(ctx) && st.IsDialing() {
		if st.Connected(ctx) == nil || ctx.Err() == nil {
			continue
		}

		err := fmt.Errorf("%w: %s: %w", ErrNotConnected, natsdial.WhyDown(st.API.Conn), ctx.Err())
		if natsdial.LoginRefused(st.API.Conn) {
			return loginError{err}
		}
		return err
	}
	return nil
}

// AskLeader waits until the settings are those that a stream leader has reported since a time. All waiting writes share
// one request.
func (st *Stream) AskLeader(ctx context.Context, since time.Time) error {
	select {
	case st.asking <- struct{}{}:
		defer func() { <-st.asking }()
	case <-ctx.Done():
		return st.API.WithDialFailure(ctx.Err())
	}
	for !st.Settings.Load().readAt.After(since) {
		if _, err := st.ReadSettings(ctx); !errors.Is(err, nats.ErrDisconnected) || ctx.Err() != nil {
			return err
		}
	}
	return nil
}

// AwaitLeader waits while the bucket is known to have no leader. Behind a leaf node or an import, no server reports
// that nobody has got a message, so its outcome would be unknown.
func (st *Stream) AwaitLeader(ctx context.Context) error {
	since := st.API.Reach.Leaderless.Load()
	if since == nil || st.API.Heartbeats || st.API.IsUrgent(ctx) {
		return nil
	}
	if err := st.AskLeader(ctx, *since); err != nil && ctx.Err() != nil {
		return bucket.NotWritten(fmt.Errorf("%w: %w", ErrNoLeader, err))
	}
	return nil // after any other error, the attempt itself finds out what is wrong
}

// WhileLeading returns a context that also ends, with ErrLeaderChanged, when an answer is overdue and the stream has a
// new leader. The answer of a leader that hung or was cut off would never come.
//
// While the caller can repeat its write, the context ends sooner, and also with ErrNoReply. Only then does it end for a
// single replica, whose server may have restarted without closing this client's connection.
func (st *Stream) WhileLeading(ctx context.Context, repeatsUntil time.Time) (_ context.Context, stop func()) {
	if st.Unreplicated() && !time.Now().Before(repeatsUntil) {
		return ctx, func() {}
	}
	reach, sent := st.API.Reach, time.Now()
	before, acked := cmp.Or(reach.LastInfo(), st.Settings.Load().StreamInfo), reach.Acked.Load()
	patience := jsclient.ResendEvery
	if reach.IsReplicated() && !st.API.Heartbeats {
		patience = reach.ReplyPatience()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	overdue := time.AfterFunc(patience, func() {
		since := sent.Add(patience / 2)
		if reach.Acked.Load() == acked && !st.Settings.Load().readAt.After(since) {
			reach.NoteLeaderless()
		}
		for changed := false; ctx.Err() == nil; {
			err := st.AskLeader(ctx, since) // without an answer the write goes on waiting
			since = time.Now()
			leader := jsclient.LeaderOf(st.Settings.Load().StreamInfo)
			isNewLeader := err == nil && leader != "" && leader != jsclient.LeaderOf(before)
			changed = changed || isNewLeader
			repeats := since.Add(patience).Before(repeatsUntil)
			switch waited := since.Sub(sent); {
			case st.Unreplicated() && !repeats:
				return
			case err != nil:
			case changed && (repeats || waited >= jsclient.ResendEvery):
				cancel(ErrLeaderChanged)
			case repeats && waited >= replyLost:
				if backoff.Sleep(ctx, patience) == nil { // after a stall, both replies come at once
					cancel(ErrNoReply)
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

// HadSoleLeader reports whether no deposed leader can have answered during a span. It reads the stream's info, unless
// another caller has done so since.
//
// The info of a mirror whose origin can't be read says nothing about the origin's leader, so that one is trusted.
func (st *Stream) HadSoleLeader(ctx context.Context, during bucket.Span) (bool, error) {
	unanimity, settings := st.API.Reach.Unanimity(), st.Settings.Load()
	if st.Unreplicated() || settings.Config.Mirror != nil {
		return true, nil
	}
	if unanimity.Covers(during) || st.API.Reach.Tenure().Covers(during) {
		return true, nil
	}
	if settings.Config.Replicas > 1 && !unanimity.MayCover(during) && time.Since(settings.readAt) < silenceLife {
		return false, nil
	}
	info, err := st.ReadSettings(ctx)
	switch {
	case err == nil:
		return info.Config.Replicas <= 1 || st.API.Reach.Unanimity().Covers(during), nil
	case st.Settings.Load().Config.Replicas <= 1 && !st.API.Reach.IsReplicated(): // nothing says that it has gained any
		return true, nil
	}
	return false, err
}
