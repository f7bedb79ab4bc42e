package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// connection is one session with a server.
type connection struct {
	stream  *connect.BidiStreamForClient[novav1.AppendSessionRequest, novav1.AppendSessionResponse]
	cancel  context.CancelFunc
	more    *cork
	closed  sync.Once
	tail    Tail  // when the session was opened
	answers int   // results received
	sent    int64 // bytes of the request so far
}

func (c *connection) close() {
	c.closed.Do(func() {
		c.cancel()
		_ = c.stream.CloseResponse() // the stream is over
	})
}

// open opens a session. ctx applies only to opening.
func (p *Producer) open(ctx context.Context) (*connection, error) {
	m := &cork{}
	session, cancel := context.WithCancel(context.WithValue(p.ctx, corkKey{}, m))
	c := &connection{stream: p.c.rpc.AppendSession(session), more: m}
	c.cancel = func() {
		cancel()
		_ = c.stream.CloseRequest() // a transport blocked on the request body does not notice the cancellation
	}
	stop := context.AfterFunc(ctx, c.cancel)
	timer := time.AfterFunc(p.c.o.timeout, c.cancel)
	probing, endProbe := context.WithCancel(session)
	defer endProbe()
	var http1 atomic.Bool
	probe := time.AfterFunc(probeAfter, func() {
		if p.c.behindHTTP1(probing) {
			http1.Store(true)
			c.cancel()
		}
	})
	defer probe.Stop()
	opening := &novav1.AppendSessionRequest{Message: &novav1.AppendSessionRequest_Open_{
		Open: &novav1.AppendSessionRequest_Open{Addr: p.addr, FencingToken: p.o.token},
	}}
	c.sent = int64(envelope + proto.Size(opening))
	err := c.stream.Send(opening)
	var first *novav1.AppendSessionResponse
	if err == nil || errors.Is(err, io.EOF) { // EOF: Receive has the error
		first, err = c.stream.Receive()
	}
	if err == nil && first.GetOpened() == nil {
		err = &protocolError{"the first response does not open the session"}
	}
	if !stop() || !timer.Stop() {
		err = cmp.Or(ctx.Err(), error(context.DeadlineExceeded))
	}
	if http1.Load() {
		err = &notSentError{ErrNeedsHTTP2}
	}
	if err != nil {
		c.close()
		return nil, openError(err)
	}
	c.tail = tailOf(first.GetOpened().GetTail())
	p.mu.Lock()
	p.merge = mergeLimit(first.GetOpened().GetMaxBatchBytes())
	p.mu.Unlock()
	return c, nil
}

// mergeLimit returns the size limit of a merged batch. If the server advertises none, it assumes NATS's default max_payload
// of 1 MiB.
func mergeLimit(advertised uint64) int {
	const fallback = 1_000_000
	return int(min(cmp.Or(advertised, fallback), nova.MaxBatchBytes))
}

// idleSession is the age at which a session counts as sound even without a result. Proxies cut idle sessions.
const idleSession = 20 * time.Second

// run sends and receives until the producer stops, reconnecting as needed.
func (p *Producer) run(c *connection) {
	defer close(p.ended)
	for attempt := 0; ; {
		opened := time.Now()
		err := p.serve(c)
		c.close()
		if p.ctx.Err() != nil {
			p.failAll(context.Cause(p.ctx))
			return
		}
		if err = p.requeue(c, err); err != nil {
			p.failAll(err)
			return
		}
		if c.answers > 0 || time.Since(opened) > idleSession {
			attempt = 0 // merely opening does not reset the backoff
		}
		if p.cutAgain() {
			attempt = slowestAttempt
		}
		for c = nil; c == nil; attempt++ {
			if backoff.Sleep(p.ctx, retryPause(attempt, p.o.maxPause)) != nil {
				p.failAll(context.Cause(p.ctx))
				return
			}
			if c, err = p.open(p.ctx); err != nil && permanent(err) {
				p.failAll(err)
				return
			}
		}
		if err := p.settleStored(c); err != nil {
			c.close()
			p.failAll(cmp.Or(context.Cause(p.ctx), err))
			return
		}
	}
}

// requeue queues the unacknowledged batches of a lost connection again. It returns an error if the producer must stop instead.
func (p *Producer) requeue(c *connection, err error) error {
	why := openError(err)
	if errors.As(why, new(*InvalidError)) {
		p.mu.Lock()
		resent := len(p.inFlight) > 0 && p.inFlight[0].resent
		p.mu.Unlock()
		p.completeOldest(nil, writeError(err, resent)) // only the oldest batch is invalid; the others are resent
	} else if permanent(why) {
		return why
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if isCut := !connect.IsWireError(err) && !errors.Is(err, errOvertaken); isCut && len(p.inFlight) > 0 {
		if stop := p.cuts.add(span{p.inFlight[0].offset, c.sent}, c.answers, err); stop != nil {
			return stop
		}
	}
	for _, b := range p.inFlight {
		b.resent = true
	}
	p.queue = append(p.inFlight, p.queue...)
	p.inFlight = nil
	return nil
}

// failAll fails all remaining batches. Those that were sent have an unknown outcome, except after a fence: it applies to the
// oldest unacknowledged batch and all later ones, so this connection wrote none of them.
func (p *Producer) failAll(err error) {
	p.mu.Lock()
	var fenced *FenceError
	switch {
	case errors.As(err, &fenced):
		p.err = &FenceError{Installed: fenced.Installed}
	case errors.Is(err, errClosed):
		p.err = fmt.Errorf("%w: %w", ErrUnavailable, errClosed)
	default:
		p.err = err
	}
	left := append(p.inFlight, p.queue...)
	sent := len(p.inFlight)
	p.dropped = len(left) > 0 && fenced == nil && !errors.Is(err, errClosed)
	p.inFlight, p.queue = nil, nil
	p.finishIdle()
	p.mu.Unlock()
	p.cancel(err)
	for i, b := range left {
		tried := b.resent || i < sent
		switch {
		case fenced != nil:
			p.deliver(b, nil, &FenceError{Installed: fenced.Installed, Resent: b.resent})
		case tried:
			p.deliver(b, nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err))
		default:
			p.deliver(b, nil, p.err)
		}
	}
}

// errorWait is how long to wait for the server's error after a send has failed.
const errorWait = 5 * time.Second

// serve sends queued batches and receives results until the connection ends.
func (p *Producer) serve(c *connection) error {
	// A transport that waits for the server's flow control does not notice the end of the context.
	defer context.AfterFunc(p.ctx, c.close)()
	over := make(chan struct{})
	var received error
	go func() {
		defer close(over)
		received = p.receive(c)
	}()
	sent := p.send(c, over)
	late := time.NewTimer(errorWait)
	defer late.Stop()
	select {
	case <-over: // prefer the server's error to that of the failed send
	case <-p.ctx.Done():
	case <-late.C:
	}
	c.cancel()
	<-over
	var wrong *protocolError
	if errors.Is(sent, io.EOF) || connect.IsWireError(received) || errors.As(received, &wrong) {
		return received // it has the cause
	}
	return sent
}

// protocolError is a protocol violation by the server. Its responses can't be trusted, so nothing is resent.
type protocolError struct{ what string }

func (e *protocolError) Error() string { return "protocol violation by the server: " + e.what }

// receive delivers results to their tickets.
func (p *Producer) receive(c *connection) error {
	for {
		m, err := c.stream.Receive()
		if err != nil {
			c.cancel()
			return err
		}
		switch m := m.GetMessage().(type) {
		case *novav1.AppendSessionResponse_Ack_:
			r := &AppendResult{Start: tailOf(m.Ack.GetStart()), End: tailOf(m.Ack.GetEnd()), Tail: tailOf(m.Ack.GetTail())}
			if err := p.checkAck(r); err != nil {
				c.cancel()
				return err
			}
			if p.trail != nil {
				p.trail.Advance(nova.Span{Start: r.Start.SeqNum, End: r.End.SeqNum})
			}
			p.completeOldest(r, nil)
		case *novav1.AppendSessionResponse_Miss:
			p.mu.Lock()
			missed := len(p.inFlight) > 0 && p.inFlight[0].match != nil
			resent := missed && p.inFlight[0].resent
			p.mu.Unlock()
			if !missed {
				c.cancel()
				return &protocolError{"sequence mismatch for a batch that is unconditional or was not sent"}
			}
			if p.trail != nil {
				c.cancel()
				return errOvertaken
			}
			p.completeOldest(nil, &SequenceError{Tail: tailOf(m.Miss.GetTail()), Resent: resent})
		default:
			c.cancel()
			return &protocolError{fmt.Sprintf("unknown response %T", m)}
		}
		c.answers++
	}
}

// checkAck checks an acknowledgment against the oldest batch in flight.
func (p *Producer) checkAck(r *AppendResult) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.inFlight) == 0 {
		return &protocolError{"more acknowledgments than batches"}
	}
	b := p.inFlight[0]
	switch n := uint64(len(b.records)); {
	case r.End.SeqNum-r.Start.SeqNum != n || r.Tail.SeqNum < r.End.SeqNum:
		return &protocolError{fmt.Sprintf("a batch of %d records was acknowledged from %d to %d with tail %d", n, r.Start.SeqNum, r.End.SeqNum, r.Tail.SeqNum)}
	case b.match != nil && *b.match != r.Start.SeqNum:
		return &protocolError{fmt.Sprintf("a batch expected at %d was acknowledged at %d", *b.match, r.Start.SeqNum)}
	}
	return nil
}

// send sends batches in order as they become due, until the connection or the producer ends. It returns io.EOF if receive
// has the cause.
func (p *Producer) send(c *connection, over <-chan struct{}) error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		b, wait, more := p.next(c)
		c.more.Store(more)
		if b == nil {
			timer.Reset(wait)
			select {
			case <-p.wake:
			case <-timer.C:
			case <-over:
				return io.EOF
			case <-p.ctx.Done():
				return p.ctx.Err()
			}
			continue
		}
		err := c.stream.Send(&novav1.AppendSessionRequest{Message: &novav1.AppendSessionRequest_Batch{
			Batch: &novav1.Batch{Records: wireRecords(b.records), MatchSeqNum: b.match},
		}})
		if err != nil {
			return err
		}
	}
}

// next moves the first batch into flight if it is due, and reports whether another is due. Otherwise it returns how long to
// wait.
func (p *Producer) next(c *connection) (b *batch, wait time.Duration, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if wait = p.untilNext(c); wait > 0 {
		return nil, wait, false
	}
	b = p.queue[0]
	p.queue[0] = nil
	p.queue = p.queue[1:]
	p.inFlight = append(p.inFlight, b)
	b.offset = c.sent
	c.sent += b.size()
	return b, 0, p.untilNext(c) == 0 && !p.mayGrowIntoCut(c)
}

// mayGrowIntoCut reports whether merging can still make the next batch wait for results. The batch before it must
// then not be held back for it. The caller must hold mu.
func (p *Producer) mayGrowIntoCut(c *connection) bool {
	grows := len(p.queue) == 1 && p.queue[0].match == nil
	return grows && p.cuts.mustWait(span{c.sent, c.sent + commonBodyLimit}, false)
}

// untilNext returns the time until the next batch may be sent. The caller must hold mu.
func (p *Producer) untilNext(c *connection) time.Duration {
	if len(p.queue) == 0 || len(p.inFlight) >= maxUnacked || p.awaitsResend() {
		return time.Hour
	}
	b := p.queue[0]
	if len(p.inFlight) > 0 && p.cuts.mustWait(span{c.sent, c.sent + b.size()}, b.match != nil) {
		return time.Hour
	}
	if due := b.due; !due.IsZero() && !p.closing {
		return max(time.Until(due), 0)
	}
	return 0
}
