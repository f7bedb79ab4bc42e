// Package natsdial makes a NATS connection start without waiting for the network, survive a server's -ERR, and leave a
// server that has stopped answering.
//
// Short ping limits in nats.go are not enough for that. A pong waits behind the data of a large pull, so they would cut a slow
// connection that works, and they are not checked while a write to a hung server blocks. This package counts any
// received byte as a sign of life.
package natsdial

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	defaultGreeting = 2 * time.Second
	defaultSilence  = 6 * time.Second

	// A ping waits behind what was written before it, so written bytes extend the limit. They extend it only a little
	// at first, and more if that was not enough for this server the last time.
	timePerByte = time.Second / (32 << 10)
	shortUpload = 2 * time.Second
	longUpload  = 24 * time.Second
	// After this many unanswered pings nats.go reconnects even though bytes arrive. By default they take two and a half
	// minutes, since on a slow link a pong waits behind the messages of a pull.
	maxPingsOut = 75
)

// Option makes a connection move to the next server when one does not greet it within greeting (default 2 s) or later
// sends nothing for silence (default 6 s). A server that missed the greeting is given silence for it the next time.
//
// Pass it last: it wraps the dialer of the options before it. If they set a ping interval, silence is at least three
// of those.
func Option(greeting, silence time.Duration) nats.Option {
	slow := new(sync.Map)
	return func(o *nats.Options) error {
		d := &dialer{custom: o.CustomDialer, greeting: cmp.Or(greeting, defaultGreeting), silence: cmp.Or(silence, defaultSilence), slow: slow}
		switch {
		case o.PingInterval <= 0: // without pings a healthy server is silent too
			return nil
		case o.PingInterval == nats.DefaultPingInterval:
			o.PingInterval = d.silence / 3
			if o.MaxPingsOut == nats.DefaultMaxPingOut {
				o.MaxPingsOut = maxPingsOut
			}
		default:
			d.silence = max(d.silence, 3*o.PingInterval)
		}
		d.tcp = *tcpDialer(o)
		o.CustomDialer = d
		return nil
	}
}

type dialer struct {
	custom            nats.CustomDialer
	tcp               net.Dialer
	greeting, silence time.Duration
	slow              *sync.Map // addresses that timed out the last time; true if the server had greeted
}

// SkipTLSHandshake forwards the optional method of nats.CustomDialer.
func (d *dialer) SkipTLSHandshake() bool { return skipsTLS(d.custom) }

func (d *dialer) Dial(network, address string) (net.Conn, error) {
	limit, maxUpload := d.greeting, shortUpload
	if _, slow := d.slow.LoadAndDelete(address); slow {
		limit, maxUpload = max(limit, d.silence), longUpload
	}
	inner := d.custom
	if inner == nil {
		tcp := d.tcp
		tcp.Deadline = time.Now().Add(limit)
		inner = &tcp
	}
	raw, err := inner.Dial(network, address)
	if err != nil {
		if os.IsTimeout(err) {
			d.slow.Store(address, false)
		}
		return nil, err
	}
	c := &conn{Conn: raw, dialer: d, address: address, limit: limit, maxUpload: maxUpload, lastRead: time.Now()}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timer = time.AfterFunc(0, c.check)
	return c, nil
}

// forgetSilentAddresses is called after a handshake. The link is then fast enough, so the addresses that did not
// answer are down or unreachable, and need no longer limit.
func (d *dialer) forgetSilentAddresses() {
	for address := range d.slow.Range {
		d.slow.CompareAndDelete(address, false)
	}
}

// conn closes itself when nothing arrives for its limit.
type conn struct {
	net.Conn
	dialer    *dialer
	address   string
	maxUpload time.Duration

	mu       sync.Mutex
	timer    *time.Timer
	limit    time.Duration
	lastRead time.Time
	upload   time.Duration // allowed for what was written since lastRead
	greeted  bool
	overdue  bool
	closed   bool
	silent   error // why check closed it
}

// check closes the connection in two steps. If this process was suspended, the pause between them lets it ping and read.
func (c *conn) check() {
	c.mu.Lock()
	grace := c.limit / 6
	switch left := c.limit - grace + c.upload - time.Since(c.lastRead); {
	case c.closed:
	case left > 0:
		c.timer.Reset(min(left, c.dialer.silence/2))
	case !c.overdue:
		c.overdue = true
		c.timer.Reset(grace)
	default:
		c.silent = fmt.Errorf("server %s sent nothing for %v: %w", c.address, c.limit, os.ErrDeadlineExceeded)
		if !c.greeted || c.upload >= shortUpload {
			c.dialer.slow.Store(c.address, c.greeted)
		}
		defer func() { _ = c.Conn.Close() }() // Read and Write report c.silent
	}
	c.mu.Unlock()
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.mu.Lock()
		now := time.Now()
		if now.Sub(c.lastRead) > c.dialer.silence/12 && !c.closed { // so that check does not wake an idle process
			c.timer.Reset(c.dialer.silence * 2 / 3)
		}
		c.lastRead, c.limit, c.upload, c.greeted, c.overdue = now, c.dialer.silence, 0, true, false
		c.mu.Unlock()
	}
	return n, c.explain(err)
}

func (c *conn) Write(p []byte) (int, error) {
	c.mu.Lock()
	c.upload = min(c.upload+time.Duration(len(p))*timePerByte, c.maxUpload)
	c.mu.Unlock()
	n, err := c.Conn.Write(p)
	return n, c.explain(err)
}

func (c *conn) explain(err error) error {
	if err == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.silent, err)
}

func (c *conn) Close() error {
	c.mu.Lock()
	c.closed = true
	c.timer.Stop()
	c.mu.Unlock()
	return c.Conn.Close()
}
