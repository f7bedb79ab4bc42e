package eviction

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// link connects one client to a server on virtual time. It can be cut, or hold back what the server sends.
type link struct {
	server nats.InProcessConnProvider

	mu   sync.Mutex
	conn net.Conn
	// restored is nil while the link is up.
	restored chan struct{}
	// freezes is true while the link waits for the end of a pull request, to stall then.
	freezes bool
	// lowPayload makes the server announce lowPayloadLimit, as it does to an account with that limit.
	lowPayload bool
}

const lowPayloadLimit = 64 << 10

func newLink(t *testing.T, server *natstest.Server) *link {
	var options nats.Options
	testkit.Must(t, server.Route()(&options))
	return &link{server: options.InProcessServer}
}

// InProcessConn implements nats.InProcessConnProvider.
func (l *link) InProcessConn() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.restored != nil {
		return nil, errors.New("the link is down")
	}

	conn, err := l.server.InProcessConn()
	if err != nil {
		return nil, err
	}
	l.conn = conn
	return linkConn{conn, l}, nil
}

// stall holds back what the server sends, and refuses new connections.
func (l *link) stall() {
	synctest.Wait() // nats.go holds a mutex during a handshake, so a stalled one would stop the time

	l.mu.Lock()
	defer l.mu.Unlock()
	l.restored = make(chan struct{})
}

// freeze stalls the link once a watch's pull request expires, which is the worst moment for a process to be frozen: the
// server keeps nothing for it, and after a short time its connection and its heartbeats look healthy.
func (l *link) freeze() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.freezes = true
}

func (l *link) isDown() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.restored != nil
}

// pullExpiry matches the status that ends a watch's request for messages.
var pullExpiry = regexp.MustCompile(`HMSG \S+\.\d+ [ \d]+\r\nNATS/1.0 408`)

// cut closes the connection, and refuses new ones.
func (l *link) cut() {
	synctest.Wait()

	l.mu.Lock()
	defer l.mu.Unlock()
	l.restored = make(chan struct{})
	_ = l.conn.Close() // it may be closed already
}

func (l *link) restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.restored != nil {
		close(l.restored)
		l.restored = nil
	}
}

type linkConn struct {
	net.Conn
	link *link
}

func (c linkConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)

	c.link.mu.Lock()
	if c.link.lowPayload {
		const announced = `"max_payload":1048576`
		lower := fmt.Appendf(nil, `"max_payload":%7d`, lowPayloadLimit)
		copy(p, bytes.Replace(p[:n], []byte(announced), lower, 1))
	}
	if c.link.freezes && pullExpiry.Match(p[:n]) {
		c.link.freezes = false
		c.link.restored = make(chan struct{})
	}
	restored := c.link.restored
	c.link.mu.Unlock()

	if restored != nil && err == nil {
		<-restored
	}
	return n, err
}

const (
	hubDomain = "hub"
	hubAPI    = "$JS." + hubDomain + ".API."
)

// uplink stands in for the link from a site to its hub, since a leaf node needs sockets and virtual time allows none.
// The mirror is on the hub's server, but it and its nodes reach the origin only through the requests forwarded here.
type uplink struct {
	js     jetstream.JetStream
	origin string // the name of its stream
	sub    *nats.Subscription

	mu sync.Mutex
	// consumer is the name of the mirror's consumer on the origin.
	consumer string
}

func (u *uplink) restore() {
	u.sub = testkit.Value(u.js.Conn().Subscribe(hubAPI+">", u.forward))
	synctest.Wait()
}

// forward passes a request to the origin. Its calls fail only once the test has closed the connection.
func (u *uplink) forward(m *nats.Msg) {
	subject := strings.TrimPrefix(m.Subject, hubAPI)
	if subject == "CONSUMER.CREATE."+u.origin { // only the mirror leaves its consumer's name to the server
		_, _ = u.js.Conn().Subscribe(m.Reply, u.noteConsumer)
	}

	if !strings.HasPrefix(subject, "$KV.") {
		subject = "$JS.API." + subject
	}
	_ = u.js.Conn().PublishMsg(&nats.Msg{Subject: subject, Reply: m.Reply, Header: m.Header, Data: m.Data})
}

func (u *uplink) noteConsumer(reply *nats.Msg) {
	var created struct{ Name string }
	if json.Unmarshal(reply.Data, &created) != nil || created.Name == "" {
		return
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	u.consumer = created.Name
}

// cut leaves the site's requests without responders, and its mirror without messages and heartbeats.
func (u *uplink) cut(ctx context.Context, t *testing.T) {
	synctest.Wait()
	testkit.Must(t, u.sub.Unsubscribe())
	synctest.Wait()

	u.mu.Lock()
	consumer := u.consumer
	u.mu.Unlock()

	err := u.js.DeleteConsumer(ctx, u.origin, consumer)
	if !errors.Is(err, jetstream.ErrConsumerNotFound) { // the mirror may not have recovered from the last cut
		testkit.Must(t, err)
	}
}
