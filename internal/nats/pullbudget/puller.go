package pullbudget

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// bulkExpires is how long the server keeps a bulk request; after bulkOverdue one that has not ended may be lost.
	bulkExpires = 500 * time.Millisecond
	bulkOverdue = 2 * time.Second
	// sizeSlack allows for subjects and headers that differ between messages of one size.
	sizeSlack = 256
	// maxParts keeps the parts of a request well below a consumer's max_waiting, 512 by default.
	maxParts = 64
)

// Config names a consumer and its subscription.
type Config struct {
	// Subject is the consumer's CONSUMER.MSG.NEXT subject.
	Subject string
	// Inbox is the prefix of the reply subjects. The caller subscribes to Inbox + ".*".
	Inbox string
	// Expires and Heartbeat apply to standing requests. Expires is at least twice Heartbeat.
	Expires, Heartbeat time.Duration
	// MaxRequestBytes is the consumer's MaxRequestMaxBytes, or 0. A larger bulk request is sent in several parts at
	// once. The server refuses the request for a single larger message, which Status leaves to the caller.
	MaxRequestBytes int
}

// Puller sends the pull requests of one consumer. The subscription's callback passes it every message on arrival, whether
// or not the reader keeps up. Its methods are safe for concurrent use, never wait for the server and never call back.
type Puller struct {
	nc  *nats.Conn
	b   *budget
	cfg Config

	messages, bytes int  // of the last Pull
	maxBatch        int  // the server's max_request_batch, once it has refused a request
	backlog         bool // the server has a message ready
	nextSize        int  // estimated size of that message
	sent            uint64
	pending         uint64 // further messages, as of the last delivery
	open            *request
	queued, closed  bool
	err             error // of a publish, for Pull to return
}

// request is a pull request that has not ended.
type request struct {
	reply           string
	pool            *pool
	messages, bytes int // still to come
	parts           int // whose last status has not arrived
	partBytes       int // the size of each
	delivered       bool
	sentAt          time.Time
	overdue         *time.Timer // of a bulk request
}

// New returns a Puller that shares the budget of nc. Close it.
func New(nc *nats.Conn, c Config) *Puller {
	b := budgetOf(nc)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pullers++
	c.MaxRequestBytes = cmp.Or(c.MaxRequestBytes, math.MaxInt)
	return &Puller{nc: nc, b: b, cfg: c, maxBatch: math.MaxInt}
}

// Pull requests at most so many messages and bytes, both positive, or one message that is larger. It does nothing while a
// request is open or waits for its turn, so call it after every message and whenever the reader has made room. An error
// means that this request or an earlier one could not be published.
func (p *Puller) Pull(messages, bytes int) error {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	p.messages, p.bytes = min(messages, p.maxBatch), bytes
	switch {
	case p.closed || p.queued || p.open != nil:
	case p.backlog:
		p.queued = true
		p.b.queue = append(p.b.queue, p)
		p.b.dispatch()
	default:
		p.sendStanding()
	}
	return p.err
}

// Delivered counts a delivery. pending is the consumer's count of further messages, from the reply subject.
func (p *Puller) Delivered(m *nats.Msg, pending uint64) {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	size := m.Size()
	p.backlog, p.pending, p.nextSize = pending > 0, pending, size+sizeSlack
	r := p.open
	if r == nil {
		return
	}
	size = min(size, r.bytes)
	r.pool.bytes -= size
	r.messages, r.bytes, r.delivered = r.messages-1, r.bytes-size, true
	if r.messages == 0 || r.bytes == 0 { // no status follows when the bytes are used up exactly
		p.b.release(p.detach())
	}
}

// Status handles a status message, and reports whether it was the ordinary end of a request. Anything else, such as a
// heartbeat or a deleted consumer, is left to the caller.
func (p *Puller) Status(m *nats.Msg) bool {
	code, text := m.Header.Get("Status"), m.Header.Get("Description")
	tooLarge, completed := text == "Message Size Exceeds MaxBytes", text == "Batch Completed"
	limit := 0
	if number, ok := strings.CutPrefix(text, "Exceeded MaxRequestBatch of "); ok {
		limit, _ = strconv.Atoi(number) // 0 leaves the status to the caller
	}
	if code != "404" && code != "408" && !tooLarge && !completed && limit <= 0 {
		return false
	}
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	r := p.open
	if r == nil || r.reply != m.Subject {
		return true
	}
	p.backlog = tooLarge || (completed && p.pending > 0)
	if limit > 0 {
		p.maxBatch = limit
	}
	if tooLarge && !r.delivered && r.pool == &p.b.bulk {
		p.nextSize = max(2*r.partBytes, minShare)
	}
	// A part that uses up its bytes exactly ends without a status, so the bytes are counted as well as the parts.
	unused, _ := strconv.Atoi(m.Header.Get("Nats-Pending-Bytes")) // 0 in a refusal
	unused = min(unused, r.bytes)
	r.pool.bytes -= unused
	if r.parts, r.bytes = r.parts-1, r.bytes-unused; r.parts == 0 || r.bytes == 0 {
		p.b.release(p.detach())
	}
	return true
}

// Waiting reports whether the consumer waits for its turn, or for the answer to a bulk request. The server sends no
// heartbeats then. The Puller replaces a lost bulk request by itself.
func (p *Puller) Waiting() bool {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	return p.queued || p.open != nil && p.open.pool == &p.b.bulk
}

// ExpiredFor reports whether the open request is a standing one that the server has ended more than d ago.
func (p *Puller) ExpiredFor(d time.Duration) bool {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	return p.open != nil && p.open.pool == &p.b.standing && time.Since(p.open.sentAt) > p.cfg.Expires+d
}

// Reset forgets an open standing request that the server is known not to have. The next Pull sends another.
func (p *Puller) Reset() {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	p.err = nil
	if p.open != nil && p.open.pool == &p.b.standing {
		p.b.release(p.detach())
	}
}

// Close leaves the budget; unsubscribe first. An open request counts until what the server queued for it has arrived.
func (p *Puller) Close() {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	if p.closed {
		return
	}
	p.closed, p.queued = true, false
	p.b.pullers--
	p.b.queue = slices.DeleteFunc(p.b.queue, func(q *Puller) bool { return q == p })
	p.b.dispatch()
	if p.open != nil {
		r := p.detach()
		go p.afterFlush(func() { p.b.release(r) })
	}
}

func (p *Puller) sendStanding() {
	options := fmt.Sprintf(`"expires":%d,"idle_heartbeat":%d`, p.cfg.Expires, p.cfg.Heartbeat)
	p.send(&p.b.standing, 1, p.messages, min(p.bytes, p.b.standingShare(), p.cfg.MaxRequestBytes), options)
}

// sendBulk sets both no_wait and expires. Every supported server then ends the request at the end of the stream once it
// has delivered something, and does not rely on its count of pending messages, which can lag.
func (p *Puller) sendBulk(messages, bytes int) {
	parts := 1
	if limit := p.cfg.MaxRequestBytes; p.nextSize <= limit && limit < bytes {
		// A part that gets no message holds its bytes until it expires, so send only those that the backlog needs.
		backlog, perPart := int(min(p.pending, uint64(messages))), limit/max(p.nextSize, 1)
		needed := max((backlog+perPart-1)/perPart, 1)
		parts, bytes = min(needed, bytes/limit, maxParts), limit
		if parts > 1 { // the server refuses a part if the earlier ones ask for all pending messages
			messages = min(messages/parts, (backlog+parts-1)/parts)
		}
	}
	p.send(&p.b.bulk, parts, messages, bytes, fmt.Sprintf(`"expires":%d,"no_wait":true`, bulkExpires))
	r := p.open
	r.overdue = time.AfterFunc(bulkOverdue, func() {
		p.afterFlush(func() {
			if p.open == r {
				p.b.release(p.detach())
				p.sendStanding()
			}
		})
	})
}

// send opens a request of one or more parts, each for so many messages and bytes.
func (p *Puller) send(from *pool, parts, messages, bytes int, options string) {
	p.sent++
	p.open = &request{
		reply: p.cfg.Inbox + "." + strconv.FormatUint(p.sent, 10), pool: from,
		messages: parts * messages, bytes: parts * bytes, parts: parts, partBytes: bytes, sentAt: time.Now(),
	}
	from.requests++
	from.bytes += p.open.bytes
	body := fmt.Appendf(nil, `{"batch":%d,"max_bytes":%d,%s}`, messages, bytes, options)
	for range parts {
		if p.err = p.nc.PublishRequest(p.cfg.Subject, p.open.reply, body); p.err != nil {
			return
		}
	}
}

// detach removes the open request and returns it.
func (p *Puller) detach() *request {
	r := p.open
	p.open = nil
	if r.overdue != nil {
		r.overdue.Stop()
	}
	return r
}

// afterFlush calls f under the lock once everything that the server has queued so far has arrived, or the link is down.
// That distinguishes a lost request from one on a slow link.
func (p *Puller) afterFlush(f func()) {
	for p.nc.IsConnected() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		err := p.nc.FlushWithContext(ctx)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	f()
}
