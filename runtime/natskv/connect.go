package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// ErrNotConnected is returned before Connect, after Shutdown, and when a bucket or watch is opened while the connection
// is down.
var ErrNotConnected = kvstream.ErrNotConnected

// ConnectOptions configures a connection. Credentials come from the first of Creds, CredsFile, NKeyFile and URL that
// has them.
//
// Secrets are redacted when the options are printed or encoded. The exception is an unexported field of another struct,
// whose methods fmt does not call.
type ConnectOptions struct {
	// URL is a comma-separated list of server URLs. They may include user:password@ or token@, which must not differ.
	URL string
	// Creds is the content of a .creds file in base64.
	Creds string
	// CredsFile is the path of a .creds file, which is read again at each reconnect.
	CredsFile string
	// NKeyFile is the path of a file with a user's nkey seed.
	NKeyFile string
	// CertFile and KeyFile are the paths of a client certificate and its key in PEM, which are read again at each
	// reconnect. KeyFile defaults to CertFile.
	CertFile, KeyFile string
	// CAFile is the path of the PEM certificates that the server's is checked against; default: the system's.
	CAFile string
	// TLSFirst starts TLS before the server's greeting, for a server with handshake_first.
	TLSFirst bool
	// InboxPrefix replaces _INBOX in reply subjects, for a user who may subscribe only to a private prefix.
	InboxPrefix string
	// Name is the client name shown in server monitoring; default "fold".
	Name string
	// Domain is the JetStream domain; "" is the server's own.
	Domain string
	// APIPrefix is the prefix under which the user's account imports the JetStream API of another, as for
	// jetstream.NewWithAPIPrefix. It can't be combined with Domain.
	APIPrefix string
	// Background makes Connect succeed even if no server is reachable, and retry indefinitely in the background.
	// Connect then returns within 250 ms.
	Background bool
	// Timeout is how long Connect keeps trying servers that do not answer; default 30 s. Each gets 2 s at first.
	Timeout time.Duration
	// MaxSilence is how long a server may send nothing, though it is pinged, before the connection moves to the next one;
	// default 6 s.
	MaxSilence time.Duration
	// Hooks are called on connection events.
	Hooks ConnectHooks
	// Extra holds additional nats.go options, such as a custom dialer. They override the defaults, and their handlers
	// run in addition to Hooks.
	Extra []nats.Option
}

// Validate returns an error if an option is invalid. It does not read files or contact the server.
func (o ConnectOptions) Validate() error {
	const notInSubject = " \t\r\n*>"
	switch {
	case o.Timeout < 0 || o.MaxSilence < 0:
		return errors.New("options Timeout and MaxSilence must not be negative")
	case o.KeyFile != "" && o.CertFile == "":
		return errors.New("a TLS key is given without its certificate")
	case len(o.Domain) > 255 || strings.ContainsAny(o.Domain, notInSubject):
		return fmt.Errorf("domain %.64q: want at most 255 bytes without spaces or wildcards", o.Domain)
	case len(o.InboxPrefix) > 255 || strings.ContainsAny(o.InboxPrefix, notInSubject) || o.InboxPrefix != "" && strings.Contains("."+o.InboxPrefix+".", ".."):
		return fmt.Errorf("inbox prefix %.64q: want a subject of at most 255 bytes without wildcards, such as _INBOX_app", o.InboxPrefix)
	}
	return jsapi.Validate(o.Domain, o.APIPrefix)
}

// ConnectHooks holds optional callbacks. They run on the connection's goroutine and must not block.
type ConnectHooks struct {
	Disconnected func(err error) // err is nil after a deliberate disconnect
	Reconnected  func()
	Error        func(err error) // without it or a nats.ErrorHandler, errors go to slog.Default()
}

// Conn is a NATS connection that can be connected again after Shutdown. It is safe for concurrent use.
type Conn struct {
	about  string                // the options without secrets
	secret func() ConnectOptions // a closure, so that printing a Conn cannot reveal secrets
	dial   chan struct{}         // cancellable lock, held while dialing or shutting down
	active atomic.Pointer[session]
}

type session struct {
	nc *nats.Conn
	js jetstream.JetStream
}

// NewConn returns an unconnected Conn. Call [Conn.Connect] to connect it.
func NewConn(o ConnectOptions) *Conn {
	c := &Conn{about: o.String(), secret: func() ConnectOptions { return o }, dial: make(chan struct{}, 1)}
	c.dial <- struct{}{}
	return c
}

// Connect returns a connected Conn. It reconnects automatically until [Conn.Shutdown].
func Connect(ctx context.Context, o ConnectOptions) (*Conn, error) {
	c := NewConn(o)
	if err := c.Connect(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

// Connect connects c, also after Shutdown. It does nothing if c has a connection, so concurrent calls create only one.
func (c *Conn) Connect(ctx context.Context) error {
	select {
	case <-c.dial:
	case <-ctx.Done():
		return fmt.Errorf("connect: %w", ctx.Err())
	}
	defer func() { c.dial <- struct{}{} }()
	if s := c.active.Load(); s != nil && natsdial.Status(s.nc) != nats.CLOSED {
		return nil
	}
	o := c.secret()
	nc, err := o.connect(ctx)
	if err != nil {
		return fmt.Errorf("connect %s: %w", c.about, err)
	}
	js, err := jsapi.New(nc, o.Domain, o.APIPrefix)
	if err != nil {
		nc.Close()
		return fmt.Errorf("connect: jetstream: %w", err)
	}
	c.active.Store(&session{nc: nc, js: js})
	return nil
}

// connect dials within ctx. A connection that completes after ctx is done is closed.
func (o ConnectOptions) connect(ctx context.Context) (*nats.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := o.check(); err != nil {
		return nil, &natsdial.OptionError{Err: err}
	}
	servers, options, err := o.natsOptions()
	if err != nil {
		return nil, err
	}
	timeout := cmp.Or(o.Timeout, defaultConnectTimeout)
	options = append(options, o.Hooks.install, o.defaultTimes())
	// A deadline that is near shortens the wait for a server, so that the start can still use it.
	grace := natsdial.Grace
	if deadline, ok := ctx.Deadline(); ok {
		grace = min(grace, time.Until(deadline)/4)
	}
	type dialed struct {
		nc  *nats.Conn
		err error
	}
	done := make(chan dialed)
	go func() {
		began := time.Now()
		nc, err := natsdial.Connect(servers, grace, options...)
		for (os.IsTimeout(err) || errors.Is(err, os.ErrDeadlineExceeded)) && time.Since(began) < timeout && backoff.Sleep(ctx, reconnectDelay(0)) == nil {
			nc, err = natsdial.Connect(servers, grace, options...)
		}
		select {
		case done <- dialed{nc, err}:
		case <-ctx.Done():
			if err == nil {
				nc.Close()
			}
		}
	}()
	select {
	case d := <-done:
		return d.nc, d.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// check returns an error if the options or their files are invalid. It leaves out Extra, whose callbacks are the caller's.
func (o ConnectOptions) check() error {
	if err := cmp.Or(o.Validate(), o.checkFiles()); err != nil {
		return err
	}
	o.Extra = nil
	servers, options, err := o.natsOptions()
	if err != nil {
		return err
	}
	return natsdial.Check(servers, options...)
}

// natsOptions returns the server list without credentials, and the options for nats.Connect.
func (o ConnectOptions) natsOptions() (servers string, options []nats.Option, err error) {
	servers, fromURL, err := splitCredentials(o.URL)
	if err != nil {
		return "", nil, err
	}
	name := o.Name
	if name == "" {
		name = "fold"
	}
	options = []nats.Option{
		nats.Name(name),
		nats.MaxReconnects(-1),
		nats.IgnoreAuthErrorAbort(), // a refused login may work again, as when credentials are rotated
		unsetTimes,
	}
	if o.Background {
		options = append(options, nats.RetryOnFailedConnect(true))
	}
	if o.CertFile != "" {
		options = append(options, nats.ClientCert(o.CertFile, cmp.Or(o.KeyFile, o.CertFile)))
	}
	if o.CAFile != "" {
		options = append(options, nats.RootCAs(o.CAFile))
	}
	if o.TLSFirst {
		options = append(options, nats.TLSHandshakeFirst())
	}
	if o.InboxPrefix != "" {
		options = append(options, nats.CustomInboxPrefix(o.InboxPrefix))
	}
	options = append(options, o.Extra...)
	switch {
	case o.Creds != "":
		creds, err := decodeCreds(o.Creds)
		if err != nil {
			return "", nil, err
		}
		options = append(options, nats.UserCredentialBytes(creds))
	case o.CredsFile != "":
		options = append(options, nats.UserCredentials(o.CredsFile))
	case o.NKeyFile != "":
		nkey, err := nats.NkeyOptionFromSeed(o.NKeyFile)
		if err != nil {
			return "", nil, fmt.Errorf("nkey file: %w", err)
		}
		options = append(options, nkey)
	case fromURL != nil:
		options = append(options, fromURL)
	}
	return servers, options, nil
}

// reconnectDelay grows by 50 ms with each attempt, up to 5 s, with jitter so that nodes don't all reconnect at once.
//
// A pause that doubled would be as long as the outage so far, and sessions would end after NATS is back. This one is
// under a second after 5 s, and reaches its limit after three minutes.
func reconnectDelay(attempts int) time.Duration {
	const step, steps = 50 * time.Millisecond, 100
	return backoff.Shorten(step * time.Duration(min(max(attempts, 1), steps)))
}

// JetStream returns the JetStream handle, or ErrNotConnected before Connect and after Shutdown.
func (c *Conn) JetStream() (jetstream.JetStream, error) {
	s := c.active.Load()
	if s == nil {
		return nil, ErrNotConnected
	}
	return s.js, nil
}

// Healthy reports whether the connection is currently up. It does no I/O.
func (c *Conn) Healthy() bool {
	s := c.active.Load()
	return s != nil && s.nc.IsConnected()
}

// Ping makes a round trip to the server.
func (c *Conn) Ping(ctx context.Context) error {
	s := c.active.Load()
	if s == nil {
		return fmt.Errorf("ping: %w", ErrNotConnected)
	}
	if err := s.nc.FlushWithContext(ctx); err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	return nil
}

// Shutdown flushes within ctx and closes the connection, which ends its watches. It is idempotent, and Connect may be
// called afterwards.
func (c *Conn) Shutdown(ctx context.Context) error {
	select {
	case <-c.dial:
	case <-ctx.Done():
		return fmt.Errorf("shutdown: %w", ctx.Err())
	}
	defer func() { c.dial <- struct{}{} }()
	s := c.active.Swap(nil)
	if s == nil {
		return nil
	}
	defer s.nc.Close()
	if !s.nc.IsConnected() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := s.nc.FlushWithContext(ctx); err != nil {
		return fmt.Errorf("shutdown: flush: %w", err)
	}
	return nil
}

// Capabilities lists the features that a server supports.
type Capabilities struct {
	ServerVersion string
	// StreamingWatch, PrefixWatch, Purge and CompareAndSet are true for every server with JetStream.
	StreamingWatch, PrefixWatch, Purge, CompareAndSet bool
	// MessageTTL is true if buckets can allow per-message TTLs.
	MessageTTL bool
	// AtomicPublish is true if buckets can allow atomic batches.
	AtomicPublish bool
	// MaxMessageSize is the largest message, in bytes.
	MaxMessageSize int64
}

// Capabilities queries the server's features.
func (c *Conn) Capabilities(ctx context.Context) (Capabilities, error) {
	s := c.active.Load()
	if s == nil {
		return Capabilities{}, fmt.Errorf("capabilities: %w", ErrNotConnected)
	}
	level := jsclient.New(s.js, 30*time.Second, newAPIError).ServerLevel(ctx)
	if err := ctx.Err(); err != nil {
		return Capabilities{}, fmt.Errorf("capabilities: %w", err)
	}
	return Capabilities{
		ServerVersion:  s.nc.ConnectedServerVersion(),
		StreamingWatch: true,
		PrefixWatch:    true,
		Purge:          true,
		CompareAndSet:  true,
		MessageTTL:     level >= jsclient.LevelMessageTTL,
		AtomicPublish:  level >= jsclient.LevelAtomicPublish,
		MaxMessageSize: s.nc.MaxPayload(),
	}, nil
}
