package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/semaphore"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
)

// AppendSession receives batches on one goroutine and acknowledges them on another, so that many can be in flight. At the
// byte limit it stops receiving, and the transport's flow control blocks the client.
func (r rpc) AppendSession(ctx context.Context, c *connect.BidiStream[novav1.AppendSessionRequest, novav1.AppendSessionResponse]) error {
	first, err := c.Receive()
	if err != nil {
		return err
	}
	reportIgnored(first, c.RequestHeader(), c.ResponseHeader())
	out := bufferedOf(ctx)
	out.keepOpen()
	open := first.GetOpen()
	if open == nil {
		return fmt.Errorf("%w: the first message of a session must be open", nova.ErrInvalid)
	}
	st, err := r.s.stream(ctx, VerbAppend, open.GetAddr())
	if err != nil {
		return err
	}
	if !r.s.sessions.TryAcquire(1) {
		return busy(r.s.o.Sessions, "open sessions")
	}
	defer r.s.sessions.Release(1)
	opened, err := st.OpenSession(ctx, open.GetFencingToken())
	if err != nil {
		return err
	}
	defer opened.Close()
	listed := &openSession{Addr: st.Addr(), Caller: callerOf(ctx).name, Peer: c.Peer().Addr, Opened: time.Now()}
	r.s.open.Store(listed, nil)
	defer r.s.open.Delete(listed)
	err = c.Send(&novav1.AppendSessionResponse{Message: &novav1.AppendSessionResponse_Opened_{
		Opened: &novav1.AppendSessionResponse_Opened{Tail: positionOf(opened.Tail()), MaxBatchBytes: uint64(st.MaxBatchBytes())},
	}})
	if err != nil {
		return err
	}
	out.send()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := &pipeline{
		s: r.s, session: opened, c: c, out: out, room: semaphore.NewWeighted(r.s.o.SessionBytes), queue: make(chan *pendingBatch, maxPending), cancel: cancel,
		ack: newAcknowledgment(), listed: listed, caller: callerOf(ctx),
	}
	go p.receive(ctx)
	return p.respond(ctx)
}

// maxPending limits the unacknowledged batches of a session.
const maxPending = 4096

// pipeline is the state of an open session.
type pipeline struct {
	s       *Server
	session *node.Session
	c       *connect.BidiStream[novav1.AppendSessionRequest, novav1.AppendSessionResponse]
	out     *bufferedResponse // what c writes to
	room    *semaphore.Weighted
	queue   chan *pendingBatch // in order; closed by receive
	cancel  context.CancelCauseFunc
	ack     *acknowledgment
	listed  *openSession
	caller  caller
}

// openSession is what the status page shows of a session.
type openSession struct {
	Addr         nova.Addr
	Caller, Peer string
	Opened       time.Time
	Records      atomic.Uint64 // acknowledged
}

// acknowledgment is a reusable message. Send does not retain it.
type acknowledgment struct {
	message          novav1.AppendSessionResponse
	start, end, tail *novav1.Position
}

func newAcknowledgment() *acknowledgment {
	a := &acknowledgment{start: &novav1.Position{}, end: &novav1.Position{}, tail: &novav1.Position{}}
	a.message.Message = &novav1.AppendSessionResponse_Ack_{Ack: &novav1.AppendSessionResponse_Ack{Start: a.start, End: a.end, Tail: a.tail}}
	return a
}

func (a *acknowledgment) of(r node.Result) *novav1.AppendSessionResponse {
	a.start.SeqNum, a.start.Timestamp = r.Start.SeqNum, r.Start.Timestamp
	a.end.SeqNum, a.end.Timestamp = r.End.SeqNum, r.End.Timestamp
	a.tail.SeqNum, a.tail.Timestamp = r.Tail.SeqNum, r.Tail.Timestamp
	return &a.message
}

// pendingBatch is a batch in flight, or the error that ends the session.
type pendingBatch struct {
	size int64
	done chan node.Result
}

// receive submits the client's batches until the end of the request or an error, which it queues as the last result.
func (p *pipeline) receive(ctx context.Context) {
	defer close(p.queue)
	for {
		q, err := p.c.Receive()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil && connect.CodeOf(err) == connect.CodeResourceExhausted { // of this message, not of the server
			err = fmt.Errorf("%w: %w", nova.ErrInvalid, err)
		}
		if err == nil && q.GetBatch() == nil {
			err = fmt.Errorf("%w: every message after open must be a batch", nova.ErrInvalid)
		}
		f := &pendingBatch{done: make(chan node.Result, 1)}
		select {
		case p.queue <- f: // before Submit, so that every admitted batch is queued when the session ends
		case <-ctx.Done():
			return
		}
		if err == nil && p.s.shuttingDown() {
			err = errShutdown
		}
		if err == nil {
			err = p.caller.checkRevoked()
		}
		if err == nil {
			err = p.submit(ctx, q.GetBatch(), f)
		}
		if err != nil {
			f.done <- node.Result{Err: err}
			return
		}
	}
}

func (p *pipeline) submit(ctx context.Context, b *novav1.Batch, f *pendingBatch) error {
	records := recordsOf(b)
	size := min(int64(nova.BatchBytes(records)), p.s.o.SessionBytes, p.s.o.Bytes)
	if err := p.room.Acquire(ctx, size); err != nil {
		return err
	}
	if err := p.s.bytes.Acquire(ctx, size); err != nil {
		p.room.Release(size)
		return err
	}
	f.size = size
	return p.session.Submit(ctx, records, b.MatchSeqNum, func(r node.Result) { f.done <- r })
}

// respond sends the results in the order of the batches. Any error but a miss ends the session. So does a shutdown, a
// fence or a revoked grant, once no batch is pending.
func (p *pipeline) respond(ctx context.Context) (err error) {
	defer func() {
		p.cancel(err) // receive ends, and closes the queue
		go p.drain()
	}()
	for {
		f, err := p.next(ctx)
		if f == nil {
			return err
		}
		r, err := p.result(ctx, f)
		if err != nil {
			return err
		}
		p.release(f)
		if err := p.send(r); err != nil {
			return err
		}
	}
}

// result waits for a batch's result. It flushes the response before it blocks.
func (p *pipeline) result(ctx context.Context, f *pendingBatch) (node.Result, error) {
	select {
	case r := <-f.done:
		return r, nil
	default:
	}
	p.out.send()
	select {
	case r := <-f.done:
		return r, nil
	case <-ctx.Done():
		go func() { <-f.done; p.release(f) }()
		return node.Result{}, context.Cause(ctx)
	}
}

// next returns the oldest pending batch, or nil when the session ends. It flushes the response before it blocks.
func (p *pipeline) next(ctx context.Context) (*pendingBatch, error) {
	select {
	case f := <-p.queue:
		return f, nil
	default:
	}
	p.out.send()
	select {
	case f := <-p.queue:
		return f, nil
	case <-p.session.Over():
		return p.remaining(p.session.Err())
	case <-p.s.closing:
		return p.remaining(errShutdown)
	case <-p.caller.revoked():
		return p.remaining(errRevoked)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// remaining returns a batch that was queued before the session ended, or else the error. Later batches are not admitted.
func (p *pipeline) remaining(why error) (*pendingBatch, error) {
	select {
	case f := <-p.queue:
		return f, nil
	default:
		return nil, why
	}
}

func (p *pipeline) send(r node.Result) error {
	if r.Err == nil {
		p.listed.Records.Add(r.End.SeqNum - r.Start.SeqNum)
		return p.c.Send(p.ack.of(r))
	}
	missed := nova.As(r.Err, nova.CodeMissed)
	if missed == nil {
		return r.Err
	}
	miss := &novav1.SequenceMismatch{Tail: positionOf(missed.Tail)}
	return p.c.Send(&novav1.AppendSessionResponse{Message: &novav1.AppendSessionResponse_Miss{Miss: miss}})
}

func (p *pipeline) release(f *pendingBatch) {
	if f.size > 0 {
		p.room.Release(f.size)
		p.s.bytes.Release(f.size)
	}
}

// drain releases the bytes of batches whose results will not be sent.
func (p *pipeline) drain() {
	for f := range p.queue {
		<-f.done
		p.release(f)
	}
}
