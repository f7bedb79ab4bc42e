// Package kvstream has what a bucket's reads, writes and watches all need to know about its JetStream stream: its
// settings, leader and retention, the subjects of its keys, and how to read and decode one message.
package kvstream

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/outage"
	"github.com/typedfold/fold/runtime/kv"
)

// ErrNotConnected is natskv.ErrNotConnected.
var ErrNotConnected = errors.New(outage.NotConnected)

// connectWait is how long an operation waits for a connection before it fails with ErrNotConnected.
const connectWait = time.Second

// Config is the part of a [Stream] that is fixed before its first use.
type Config struct {
	API    jsclient.API
	Name   string // of the stream
	Bucket string
	// LargeKeys has the keys that have had a large value.
	LargeKeys *bucket.LargeKeys
	// SeenTTL is set once a message is read to which a client has given a TTL. The server's own markers don't count.
	SeenTTL *bucket.SeenTTL

	// These come from natskv.BucketConfig.
	Timeout, InactiveThreshold time.Duration
	EmptyIsTombstone           bool
}

// Stream is the stream of one bucket. It is safe for concurrent use once the bucket is open.
type Stream struct {
	Config
	Prefix string // of the subjects of stored keys; set while the bucket opens
	Asker  string // see HeaderAsker

	Settings atomic.Pointer[Settings] // not nil once the bucket is open
	// Filtered is set if the stream mirrors only some keys of its origin.
	Filtered atomic.Bool
	// Unlimited is set if the last LogInfo found no size limit and no mirror.
	Unlimited atomic.Bool

	// ignoresTTL is set while the stream copies messages from others without applying their TTLs. Any other stream that
	// has a message with one allows them. sawPermanent is set once a message with the TTL "never" is read.
	ignoresTTL, sawPermanent atomic.Bool
	// cutOff is set from when a mirror was found without its origin, until it has caught up.
	cutOff         atomic.Bool
	asking         chan struct{}                 // cancellable lock of AskLeader
	dialing        atomic.Pointer[chan struct{}] // see dialed
	status         func() nats.Status
	consumerDenied atomic.Pointer[time.Time] // when a read was last denied its consumer
	remote         remoteReads
	settingsReads  SharedRead[*jetstream.StreamInfo]
}

// New returns a stream of which nothing is known yet. It sends no request.
func New(c Config) *Stream {
	return &Stream{
		Config: c, Asker: rand.Text()[:12], asking: make(chan struct{}, 1), status: natsdial.QuickStatus(c.API.Conn),
	}
}

// Deadline bounds one operation.
func (st *Stream) Deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, st.Timeout)
}

// Connected waits briefly for the connection, so that an outage is reported well before the operation's deadline.
func (st *Stream) Connected(ctx context.Context) error {
	nc := st.API.Conn
	status := st.status()
	for began := time.Now(); isDialing(status) && ctx.Err() == nil; status = st.status() {
		isOnlyBusy := status == nats.CONNECTING && natsdial.Failure(nc) == nil // as on a congested link
		var late <-chan time.Time
		if left := connectWait - time.Since(began); left > 0 {
			late = time.After(left)
		} else if !isOnlyBusy {
			break
		}
		select {
		case <-st.dialed():
		case <-late:
		case <-ctx.Done():
		}
	}
	if status == nats.CONNECTED || status == nats.DRAINING_SUBS || status == nats.DRAINING_PUBS {
		return nil
	}
	if status == nats.CONNECTING && natsdial.Failure(nc) == nil {
		return ctx.Err()
	}
	err := fmt.Errorf("bucket %q: %w: %s", st.Bucket, ErrNotConnected, natsdial.WhyDown(nc))
	if natsdial.LoginRefused(nc) {
		return loginError{err}
	}
	return err
}

// isDialing takes a result of natsdial.Status.
func isDialing(status nats.Status) bool {
	return status == nats.RECONNECTING || status == nats.CONNECTING
}

// IsDialing reports whether the client is reconnecting, or its mutex is held for another reason.
func (st *Stream) IsDialing() bool { return isDialing(st.status()) }

// dialed returns a channel that is closed once the connection is up or closed, or after connectWait. One goroutine
// waits for the connection's mutex on behalf of all callers.
func (st *Stream) dialed() <-chan struct{} {
	done := make(chan struct{})
	for !st.dialing.CompareAndSwap(nil, &done) {
		if running := st.dialing.Load(); running != nil {
			return *running
		}
	}
	go func() {
		nc := st.API.Conn
		changed := nc.StatusChanged(nats.CONNECTED, nats.CLOSED)
		defer nc.RemoveStatusListener(changed)
		if nc.IsReconnecting() {
			select {
			case <-changed:
			case <-time.After(connectWait):
			}
		}
		st.dialing.Store(nil)
		close(done)
	}()
	return done
}

// WhyDown returns an error if the connection is known to be down. It does not wait for the connection's mutex.
func (st *Stream) WhyDown() error {
	if err := natsdial.Failure(st.API.Conn); err != nil {
		return fmt.Errorf("%w: %v", ErrNotConnected, err)
	}
	switch status := natsdial.Status(st.API.Conn); status {
	case nats.DISCONNECTED, nats.RECONNECTING, nats.CLOSED:
		return fmt.Errorf("%w: %v", ErrNotConnected, status)
	}
	return nil
}

// loginError marks a connection that is down although a server answers, since that server refuses the login.
type loginError struct{ error }

func (e loginError) Unwrap() error { return e.error }

func (e loginError) LoginRefused() bool { return true }

func (e loginError) Hint() string {
	return "NATS is up; check this node's credentials and TLS settings"
}

// Reach returns nil once the server has answered a request about the bucket. It fails at once with [ErrNotConnected]
// if the connection is down, but waits for the first attempts of natskv.Connect. It calls heard at each step of those.
func (st *Stream) Reach(ctx context.Context, heard func()) error {
	if err := natsdial.AwaitUp(ctx, st.API.Conn, heard); err != nil {
		err = fmt.Errorf("bucket %q: %w: %v", st.Bucket, ErrNotConnected, err)
		if ctx.Err() == nil && natsdial.LoginRefused(st.API.Conn) {
			return loginError{err}
		}
		return err
	}
	if _, err := st.API.StreamInfo(ctx, st.Name); err != nil {
		return jsclient.AsBucketError(st.Bucket, err)
	}
	return nil
}

// NewConsumerConfig returns the settings of a consumer of the bucket's keys, within the stream's limits.
func (st *Stream) NewConsumerConfig(
	stream *jetstream.StreamConfig, scope kv.Scope, deliver string,
) jsclient.ConsumerConfig {
	c := jsclient.ConsumerConfig{
		DeliverPolicy: deliver, AckPolicy: "none", ReplayPolicy: "instant",
		InactiveThreshold: st.InactiveThreshold, Replicas: 1, MemoryStorage: true,
	}
	if limit := stream.ConsumerLimits.InactiveThreshold; limit > 0 {
		c.InactiveThreshold = min(c.InactiveThreshold, limit)
	}
	filters, _ := scope.Filters()
	for i, f := range filters {
		filters[i] = st.Prefix + f
	}
	if len(filters) == 1 {
		c.FilterSubject = filters[0]
	} else {
		c.FilterSubjects = filters
	}
	return c
}

// PurgeKey removes the key's messages below a revision. reconnects is the connection's count from before the key was
// read.
//
// A purge takes no condition, and a late one could reach a re-created bucket. So it is sent once, and only on the
// connection of the read. A client that is reconnecting would hold it back for the whole outage.
func (st *Stream) PurgeKey(ctx context.Context, key string, below, reconnects uint64) error {
	if !st.API.Conn.IsConnected() || st.API.Conn.Stats().Reconnects != reconnects {
		return nats.ErrDisconnected
	}
	_, err := st.API.Send(ctx, "STREAM.PURGE."+st.Name, map[string]any{"filter": st.Prefix + key, "seq": below}, nil)
	return err
}
