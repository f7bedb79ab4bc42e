package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/nova"
)

// transport uses HTTP/2 where it can and HTTP/1.1 otherwise. TLS negotiates the version. Without TLS it tries HTTP/2, and
// sends a request again only if the peer answered the connection preface in HTTP/1: such a peer can't have read the request.
type transport struct {
	standard *http.Transport // TLS, and HTTP/1.1 without it
	h2c      *http.Transport
	version  atomic.Int32 // of the last h2c connection that answered; 0 before the first
}

func newTransport(c *tls.Config) *transport {
	config := &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 10 * time.Second, MaxReadFrameSize: readFrame}
	t := &transport{standard: &http.Transport{
		TLSClientConfig: c.Clone(), ForceAttemptHTTP2: true, HTTP2: config, MaxIdleConnsPerHost: 64,
		IdleConnTimeout: 50 * time.Second, // before a proxy closes it under a write
	}}
	t.h2c = &http.Transport{Protocols: new(http.Protocols), HTTP2: config, DialContext: t.dial}
	t.h2c.Protocols.SetUnencryptedHTTP2(true)
	return t
}

// CloseIdleConnections closes the connections that no call uses.
func (t *transport) CloseIdleConnections() {
	t.standard.CloseIdleConnections()
	t.h2c.CloseIdleConnections()
}

func isSession(q *http.Request) bool { return q.Context().Value(corkKey{}) != nil }

func (t *transport) RoundTrip(q *http.Request) (*http.Response, error) {
	switch secure, version := q.URL.Scheme == "https", t.version.Load(); {
	case isSession(q) && secure:
		return t.sessionOverTLS(q)
	case isSession(q):
		return t.tryH2C(q, ErrNeedsHTTP2)
	case secure, version == 1, q.Body == nil: // only a redirect has no body
		return t.standard.RoundTrip(q)
	case version == 2:
		return t.tryH2C(q, errHTTP1)
	}
	body, err := io.ReadAll(q.Body)
	if err = errors.Join(err, q.Body.Close()); err != nil {
		return nil, err
	}
	attempt := func() *http.Request {
		next := q.WithContext(q.Context())
		next.Body = http.NoBody
		if len(body) > 0 {
			next.Body = io.NopCloser(bytes.NewReader(body))
		}
		return next
	}
	r, err := t.tryH2C(attempt(), errHTTP1)
	if errors.Is(err, errHTTP1) {
		return t.standard.RoundTrip(attempt())
	}
	return r, err
}

var errHTTP1 = errors.New("the server no longer speaks HTTP/2; the next call uses HTTP/1.1")

// tryH2C sends q over HTTP/2 without TLS. If the peer turns out to speak HTTP/1, the error wraps refusal.
func (t *transport) tryH2C(q *http.Request, refusal error) (*http.Response, error) {
	var used atomic.Pointer[atomic.Int32]
	used.Store(&t.version) // for a connection that fails before the request gets it
	r, err := t.h2c.RoundTrip(onConn(q, func(c net.Conn) {
		version := new(atomic.Int32)
		if c, ok := c.(*sniffedConn); ok {
			version = &c.version
		}
		used.Store(version)
	}))
	if err != nil && !notSent(err) && used.Load().Load() == 1 {
		err = &notSentError{refusal}
	}
	return r, err
}

// sessionOverTLS fails at once if HTTP/1.1 was negotiated, where a proxy would wait for the end of the request.
func (t *transport) sessionOverTLS(q *http.Request) (*http.Response, error) {
	var http1 atomic.Bool
	r, err := t.standard.RoundTrip(onConn(q, func(c net.Conn) {
		if c, ok := c.(*tls.Conn); ok && c.ConnectionState().NegotiatedProtocol != "h2" {
			http1.Store(true)
			_, _ = c.Close(), q.Body.Close() // RoundTrip fails
		}
	}))
	if err != nil && http1.Load() {
		err = &notSentError{ErrNeedsHTTP2}
	}
	return r, err
}

// onConn returns a copy of q that calls f with its connection before it is written.
func onConn(q *http.Request, f func(net.Conn)) *http.Request {
	return q.WithContext(httptrace.WithClientTrace(q.Context(), &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { f(i.Conn) }}))
}

func (t *transport) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &sniffedConn{Conn: c, t: t}, nil
}

// sniffedConn finds the peer's HTTP version from the first bytes that it sends.
type sniffedConn struct {
	net.Conn
	t       *transport
	version atomic.Int32
	once    sync.Once
	head    []byte // sniffed, and not yet returned by Read
	err     error  // of sniffing
}

func (c *sniffedConn) sniff() {
	c.head = make([]byte, len("HTTP/1.")) // shorter than a frame of HTTP/2
	if _, c.err = io.ReadFull(c.Conn, c.head); c.err != nil {
		return
	}
	version := int32(2)
	// A server that can't parse the request line may send its HTML error page without a status line.
	if string(c.head) == "HTTP/1." || c.head[0] == '<' {
		version, c.err = 1, errors.New("the peer answered HTTP/2 with HTTP/1")
	}
	c.version.Store(version)
	c.t.version.Store(version)
}

func (c *sniffedConn) Read(b []byte) (int, error) {
	c.once.Do(c.sniff)
	if c.err != nil {
		return 0, c.err
	}
	if len(c.head) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.head)
	c.head = c.head[n:]
	return n, nil
}

func (c *sniffedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil {
		c.once.Do(c.sniff) // the peer may have answered before it closed the connection
	}
	return n, err
}

// cork is set while another message will immediately follow the one that a session is writing. Without it, the transport
// would send a packet per message.
type cork struct{ atomic.Bool }

type corkKey struct{}

// coalesce wraps a session's request body so that one Read returns consecutive messages. The body must be a pipe that is
// closed when the writer stops, or Read could wait forever.
func (m *cork) coalesce(body io.ReadCloser) io.ReadCloser { return &coalescingBody{body, m} }

type coalescingBody struct {
	io.ReadCloser
	more *cork
}

func (j *coalescingBody) Read(b []byte) (n int, err error) {
	for n < len(b) && err == nil && (n == 0 || j.more.Load()) {
		var got int
		got, err = j.ReadCloser.Read(b[n:])
		n += got
	}
	return n, err
}

// maxSilence is how long a following read waits for a byte. Heartbeats come every two seconds, and a server takes five to
// replace a lost consumer.
const maxSilence = 9 * time.Second

var errSilent = fmt.Errorf("no record or heartbeat for %v: the nova server, or NATS behind it, does not respond", maxSilence)

// silenceKey is the context key of a following read's context.CancelCauseFunc.
type silenceKey struct{}

// follow sends the request of a following read, and cancels it when it is silent. Older servers send no heartbeats, so only
// their first response is timed.
func (c singleAttempt) follow(q *http.Request, cancel context.CancelCauseFunc) (*http.Response, error) {
	timer := time.AfterFunc(maxSilence, func() {
		cancel(errSilent)
		if own, ok := c.HTTPClient.(*http.Client); ok && c.own {
			own.CloseIdleConnections() // they take the same path, and each would cost a timeout
		}
	})
	defer timer.Stop()
	r, err := c.HTTPClient.Do(q)
	if err == nil && r.Header.Get(nova.HeartbeatsHeader) != "" {
		r.Body = timedBody{r.Body, timer}
	}
	return r, err
}

// timedBody runs its timer only during a Read, so the time that the caller takes for a record does not count.
type timedBody struct {
	io.ReadCloser
	timer *time.Timer
}

func (b timedBody) Read(p []byte) (int, error) {
	b.timer.Reset(maxSilence)
	defer b.timer.Stop()
	return b.ReadCloser.Read(p)
}
