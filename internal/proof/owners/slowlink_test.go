package owners

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// slowLink is a client's connection that delays what the client sends.
type slowLink struct {
	refuse atomic.Bool // new connections

	mu    sync.Mutex
	delay time.Duration
	// The first bytes that contain marker close reached. They and all that follow wait for release.
	marker           []byte
	reached, release chan struct{}
}

// openOverSlowLink opens the bucket control. The link is quick until the test changes it.
func openOverSlowLink(t *testing.T, url string) (*natskv.Bucket, *slowLink) {
	link := new(slowLink)
	nc := must(natstest.Connect(url, nats.SetCustomDialer(link)))
	t.Cleanup(nc.Close)
	return must(natskv.Bind(bounded(t), must(jetstream.New(nc)), "control", natskv.BucketConfig{})), link
}

func (l *slowLink) setDelay(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delay = d
}

// holdAt stops the link at the next bytes that contain marker. wait returns once it has stopped.
func (l *slowLink) holdAt(t *testing.T, marker string) (wait, release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	reached, released := make(chan struct{}), make(chan struct{})
	l.marker, l.reached, l.release = []byte(marker), reached, released
	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	return func() {
		select {
		case <-reached:
		case <-bounded(t).Done():
			t.Fatalf("the client has not sent %q", marker)
		}
	}, release
}

type packet struct {
	data    []byte
	due     time.Time
	release chan struct{} // nil if it is not held
}

func (l *slowLink) packetOf(data []byte) packet {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := packet{data: bytes.Clone(data), due: time.Now().Add(l.delay)}
	if l.marker != nil && bytes.Contains(data, l.marker) {
		close(l.reached)
		p.release, l.marker = l.release, nil
	}
	return p
}

func (l *slowLink) Dial(network, address string) (net.Conn, error) {
	if l.refuse.Load() {
		return nil, errors.New("the link is down")
	}
	conn, err := net.DialTimeout(network, address, time.Second)
	if err != nil {
		return nil, err
	}
	c := &slowConn{Conn: conn, link: l, packets: make(chan packet, 1000), closed: make(chan struct{})}
	go c.deliver()
	return c, nil
}

type slowConn struct {
	net.Conn
	link    *slowLink
	packets chan packet
	closing sync.Once
	closed  chan struct{}
}

func (c *slowConn) Write(data []byte) (int, error) {
	c.packets <- c.link.packetOf(data)
	return len(data), nil
}

func (c *slowConn) Close() error {
	c.closing.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func (c *slowConn) deliver() {
	for {
		select {
		case p := <-c.packets:
			if p.release != nil {
				<-p.release
			}
			<-time.After(time.Until(p.due))
			_, _ = c.Conn.Write(p.data) // the client notices a broken connection when it reads
		case <-c.closed:
			return
		}
	}
}
