package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/typedfold/fold/internal/nova"
)

// StreamOption configures a [Producer].
type StreamOption func(*streamOptions)

type streamOptions struct {
	token    string
	linger   time.Duration
	maxBytes int
	maxPause time.Duration
}

func (o *streamOptions) validate() error {
	switch {
	case o.linger < 0:
		return fmt.Errorf("negative linger %v", o.linger)
	case o.maxBytes < 0:
		return fmt.Errorf("negative limit of %d bytes in flight; use 0 for the default of 8 MiB", o.maxBytes)
	case o.maxPause < 0:
		return fmt.Errorf("negative pause %v; use 0 for the default of 5 s", o.maxPause)
	}
	return nil
}

// WithFencingToken presents a token with every append, or none if it is "". It does not install the token; [Client.Fence]
// does.
func WithFencingToken(token string) StreamOption { return func(o *streamOptions) { o.token = token } }

// WithLinger sets how long an unconditional batch waits to be merged with later ones. With the default of 0, batches are
// merged only while earlier ones are being sent.
func WithLinger(d time.Duration) StreamOption { return func(o *streamOptions) { o.linger = d } }

// WithMaxInFlight limits the bytes of queued and unacknowledged records; default 8 MiB. Submit blocks at the limit.
func WithMaxInFlight(bytes int) StreamOption { return func(o *streamOptions) { o.maxBytes = bytes } }

// WithMaxPause limits the backoff between attempts to reconnect; default 5 s.
func WithMaxPause(d time.Duration) StreamOption { return func(o *streamOptions) { o.maxPause = d } }

// maxUnacked bounds the batches that are in flight.
const maxUnacked = 2048

// Producer appends to one stream in call order, with many batches in flight. After a lost connection it reconnects and
// resends the unacknowledged batches in order. So an unconditional batch is appended at least once, and a conditional one at
// most once. If several sessions in a row are cut before their first result, as by a proxy, the producer stops.
//
// A Producer is safe for concurrent use. The caller must close it.
type Producer struct {
	c    *Client
	addr string
	o    streamOptions
	room *semaphore.Weighted

	ctx    context.Context // ends with the producer
	cancel context.CancelCauseFunc
	ended  chan struct{}
	wake   chan struct{} // something was staged, or Close was called

	unseen unseenFailures
	trail  *nova.Trail // nil if batches are resent unchecked

	mu       sync.Mutex
	queue    []*batch // not sent on this connection, in order
	inFlight []*batch // sent on it, in order
	err      error    // why the producer has stopped
	merge    int      // size limit of a merged batch
	cuts     cuts
	dropped  bool // it stopped with batches left, and not by a fence or by Close
	closing  bool
	idle     chan struct{} // closed when nothing is left, while closing
}

// batch is a group of records that is appended atomically.
type batch struct {
	records []Record
	own     bool // records is a copy, and may be appended to
	match   *uint64
	bytes   int
	wire    int   // encoded size of the records
	offset  int64 // where it begins in the session's request, while it is in flight
	parts   []part
	due     time.Time // end of the linger; zero means now
	resent  bool      // it was sent on an earlier connection
}

// part is one call's share of a batch.
type part struct {
	t      *Ticket
	offset uint64
	count  uint64
	bytes  int64
}

// Ticket is the pending result of a submitted batch. It is safe for concurrent use.
type Ticket struct {
	done   chan struct{}
	result *AppendResult
	err    error
	unseen atomic.Pointer[unseenFailures] // set from a failure until Wait returns it
}

// Wait returns the batch's result. If ctx is done first, it returns [ErrOutcomeUnknown]. The batch is not canceled
// and may be appended later, so call Wait again instead of submitting it again.
func (t *Ticket) Wait(ctx context.Context) (*AppendResult, error) {
	select {
	case <-t.done:
		return t.take()
	default:
	}
	select {
	case <-t.done:
		return t.take()
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for an append: %w: %w", ErrOutcomeUnknown, ctx.Err())
	}
}

func (t *Ticket) take() (*AppendResult, error) {
	if t.err != nil {
		if u := t.unseen.Swap(nil); u != nil {
			u.remove()
		}
	}
	return t.result, t.err
}

func (t *Ticket) settle(r *AppendResult, err error) {
	t.result, t.err = r, err
	close(t.done)
}

// OpenStream opens a producer for the stream at addr. It returns a [*FenceError] if the fencing token is not the installed
// one. ctx applies only to opening.
func (c *Client) OpenStream(ctx context.Context, addr string, opts ...StreamOption) (*Producer, error) {
	o := streamOptions{token: c.token}
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("open %s: %w", addr, invalid(err))
	}
	o.maxBytes = cmp.Or(o.maxBytes, 8<<20)
	o.maxPause = cmp.Or(o.maxPause, 5*time.Second)
	if _, err := nova.ParseAddr(addr); err != nil {
		return nil, fmt.Errorf("open %s: %w", addr, invalid(err))
	}
	if err := nova.CheckToken(o.token); err != nil {
		return nil, fmt.Errorf("open %s: %w", addr, invalid(err))
	}
	p := &Producer{
		c: c, addr: addr, o: o, room: semaphore.NewWeighted(int64(o.maxBytes)),
		ended: make(chan struct{}), wake: make(chan struct{}, 1), idle: make(chan struct{}),
	}
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	first, err := p.open(ctx)
	if err != nil {
		p.cancel(err)
		return nil, fmt.Errorf("open %s: %w", addr, err)
	}
	if p.trail = nova.TrailOf(ctx); p.trail != nil {
		p.trail.Advance(nova.Span{Start: first.tail.SeqNum, End: first.tail.SeqNum})
	}
	go p.run(first)
	return p, nil
}

// Append calls [Producer.Submit] and waits for the result.
func (p *Producer) Append(ctx context.Context, records ...Record) (*AppendResult, error) {
	return p.wait(ctx, p.Submit(ctx, records...))
}

// AppendMatch calls [Producer.SubmitMatch] and waits for the result.
func (p *Producer) AppendMatch(ctx context.Context, expected uint64, records ...Record) (*AppendResult, error) {
	return p.wait(ctx, p.SubmitMatch(ctx, expected, records...))
}

func (p *Producer) wait(ctx context.Context, t *Ticket) (*AppendResult, error) {
	r, err := t.Wait(ctx)
	if err != nil {
		return nil, fmt.Errorf("append to %s: %w", p.addr, err)
	}
	return r, nil
}

// Submit queues an unconditional batch, which may be merged with its neighbors. At the limit of [WithMaxInFlight] it blocks
// until there is space or ctx is done. The ticket reports any error.
func (p *Producer) Submit(ctx context.Context, records ...Record) *Ticket {
	return p.submit(ctx, nil, records)
}

// SubmitMatch queues a batch whose first record must get the sequence number expected. It is never merged. On a mismatch the
// ticket reports a [*SequenceError], and the producer remains usable.
//
// A batch that is submitted after a mismatch can still match, so pipeline such batches only under a fencing token.
func (p *Producer) SubmitMatch(ctx context.Context, expected uint64, records ...Record) *Ticket {
	return p.submit(ctx, &expected, records)
}

func (p *Producer) submit(ctx context.Context, match *uint64, records []Record) *Ticket {
	t := &Ticket{done: make(chan struct{})}
	if err := checkRecords(records); err != nil {
		p.unseen.fail(t, err)
		return t
	}
	n := bytesOf(records)
	room := int64(min(n, p.o.maxBytes))
	if err := p.acquire(ctx, room); err != nil {
		p.unseen.fail(t, err)
		return t
	}
	wire := wireSize(records)
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closing: // Close does not answer for what comes after it
		p.room.Release(room)
		t.settle(nil, cmp.Or(p.err, fmt.Errorf("%w: %w", ErrUnavailable, errClosed)))
	case p.err != nil:
		p.room.Release(room)
		p.unseen.fail(t, p.err)
	default:
		p.enqueue(match, records, n, wire, part{t: t, count: uint64(len(records)), bytes: room})
	}
	return t
}

// acquire reserves n bytes. It fails if ctx is done or the producer stops.
func (p *Producer) acquire(ctx context.Context, n int64) error {
	if p.room.TryAcquire(n) {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(p.ctx, cancel)
	defer stop()
	if err := p.room.Acquire(ctx, n); err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		return cmp.Or(p.err, fmt.Errorf("%w: wait for %d bytes of buffer space: %w", ErrUnavailable, n, err))
	}
	return nil
}

// enqueue queues records. It merges them into the last batch if both are unconditional and that batch was never sent.
func (p *Producer) enqueue(match *uint64, records []Record, n, wire int, s part) {
	if last := len(p.queue) - 1; match == nil && last >= 0 {
		b := p.queue[last]
		fits := b.bytes+n <= p.merge && b.wire+wire <= maxMergedWire
		if b.match == nil && !b.resent && fits && len(b.records)+len(records) <= nova.MaxBatchRecords {
			s.offset = uint64(len(b.records))
			if !b.own {
				b.own, b.records = true, slices.Clone(b.records)
			}
			b.records = append(b.records, records...)
			b.bytes += n
			b.wire += wire
			b.parts = append(b.parts, s)
			if b.bytes >= p.merge || len(b.records) >= nova.MaxBatchRecords {
				b.due = time.Time{}
			}
			p.signal()
			return
		}
		b.due = time.Time{} // nothing more can be merged into it
	}
	b := &batch{records: records, match: match, bytes: n, wire: wire, parts: []part{s}}
	if match == nil && p.o.linger > 0 {
		b.due = time.Now().Add(p.o.linger)
	} else if last := len(p.queue) - 1; last >= 0 {
		p.queue[last].due = time.Time{} // a conditional batch ends the linger of the one before it
	}
	p.queue = append(p.queue, b)
	p.signal()
}

func (p *Producer) signal() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// Close sends the queued batches, waits for their results until ctx is done, and stops the producer. Batches that were sent
// but not acknowledged by then fail with [ErrOutcomeUnknown], and may still be appended later.
//
// Close returns nil only if each batch submitted before it was appended, or [Ticket.Wait] has already returned its
// error. If an error other than a fence stopped the producer with batches left, Close always returns it.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	begun := p.closing
	p.closing = true
	for _, b := range p.queue {
		b.due = time.Time{}
	}
	if !begun && len(p.queue) == 0 && len(p.inFlight) == 0 {
		close(p.idle)
	}
	p.signal()
	p.mu.Unlock()
	var late error
	select {
	case <-p.idle:
	case <-p.ended:
	case <-ctx.Done():
		late = ctx.Err()
	}
	p.cancel(errClosed)
	<-p.ended
	err := p.unseen.err()
	stop := p.Err()
	namesStop := errors.Is(err, stop) || errors.Is(err, ErrFencedOut) && errors.Is(stop, ErrFencedOut)
	switch {
	case err == nil && p.dropped:
		err = stop
	case err != nil && stop != nil && !namesStop:
		err = fmt.Errorf("%w; the producer has stopped: %w", err, stop)
	}
	switch {
	case late != nil && err != nil:
		return fmt.Errorf("close the producer of %s: %w: %w", p.addr, late, err)
	case late != nil || err != nil:
		return fmt.Errorf("close the producer of %s: %w", p.addr, cmp.Or(late, err))
	}
	return nil
}

// Done returns a channel that is closed when the producer stops, by Close or with an error. A connected producer stops as
// soon as it is fenced out, even if it is idle.
func (p *Producer) Done() <-chan struct{} { return p.ended }

// Err returns the error that stopped the producer, such as a [*FenceError]. It returns nil if the producer is running or was
// stopped by Close.
func (p *Producer) Err() error {
	select {
	case <-p.ended:
	default:
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if errors.Is(p.err, errClosed) {
		return nil
	}
	return p.err
}

// completeOldest delivers the result of the oldest batch in flight.
func (p *Producer) completeOldest(r *AppendResult, err error) bool {
	p.mu.Lock()
	if len(p.inFlight) == 0 {
		p.mu.Unlock()
		return false
	}
	b := p.inFlight[0]
	p.inFlight[0] = nil
	p.inFlight = p.inFlight[1:]
	p.cuts.fruitless = 0
	p.finishIdle()
	p.mu.Unlock()
	p.signal() // there is room in the window
	p.deliver(b, r, err)
	return true
}

// finishIdle wakes Close if no batch is left. The caller must hold mu.
func (p *Producer) finishIdle() {
	if !p.closing || len(p.queue)+len(p.inFlight) > 0 {
		return
	}
	select {
	case <-p.idle:
	default:
		close(p.idle)
	}
}

func (p *Producer) deliver(b *batch, r *AppendResult, err error) {
	for _, s := range b.parts {
		p.room.Release(s.bytes)
		if err != nil {
			p.unseen.fail(s.t, err)
			continue
		}
		own := &AppendResult{Start: r.Start, End: r.End, Tail: r.Tail}
		own.Start.SeqNum += s.offset
		own.End.SeqNum = own.Start.SeqNum + s.count
		s.t.settle(own, nil)
	}
}
