package jslog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// Frames iterates over a log's frames and waits for new ones. If its consumer is lost or skips a message, it creates another
// after the last frame, provided that the log still has that frame. It is not safe for concurrent use.
type Frames struct {
	// Alive, if set, is called every few seconds while Next waits and the log responds. An error ends the wait.
	Alive func() error

	l    *Log
	next uint64 // lowest possible log sequence of the next frame
	last Mark   // of the frame that the reader's position rests on; zero for none

	expected Estimate // see FramesFor

	status   chan nats.Status
	quiet    *time.Timer
	pause    time.Duration // before the next consumer is created; grows while consumers fail at once
	received uint64        // messages of the connection when the quiet timer last fired

	// The current consumer; inflow is nil when there is none.
	*inflow
	delivered uint64
	differs   bool // at the last heartbeat, the leader's newest frame was not the last one delivered
}

// ErrFrameGone means that the frame at which a read stands was not found again. It was trimmed or lost, or the answer was
// stale. The records decide whether the read can go on.
var ErrFrameGone = errors.New("the last frame that was read is not in the log")

var errDiffers = errors.New("the consumer's server and the leader differ in their newest frame")

// errNoHeartbeat means that a consumer's heartbeats have stopped.
var errNoHeartbeat = errors.New("missed consumer heartbeats")

// Frames returns an iterator that starts at a log sequence. The caller must close it.
func (l *Log) Frames(ctx context.Context, seq uint64) (*Frames, error) {
	return l.FramesFor(ctx, seq, Estimate{Frames: math.MaxInt64, Bytes: maxPullBytes})
}

// Estimate says how much of a log a reader expects to need.
type Estimate struct {
	Frames int64 // positive
	Bytes  int64 // of their payloads

	// After, if set, returns the number of frames that are expected after the one with this payload. It is called on
	// another goroutine.
	After func(payload []byte) int64
}

// FramesFor returns an iterator like that of Frames, which reads beyond the estimate only when its Next method
// runs out of frames.
func (l *Log) FramesFor(ctx context.Context, seq uint64, e Estimate) (*Frames, error) {
	f := &Frames{l: l, next: max(seq, 1), expected: e, quiet: time.NewTimer(time.Hour)}
	f.status = l.nc.StatusChanged(nats.CONNECTED, nats.CLOSED)
	if err := f.begin(ctx); err != nil {
		f.Close()
		return nil, fmt.Errorf("read %s: %w", l.addr, err)
	}
	return f, nil
}

// RestOn names the frame from which the caller has derived its start. It returns ErrFrameGone unless the log still has it,
// now that the consumer exists.
func (f *Frames) RestOn(ctx context.Context, m Mark) error {
	f.last = m
	return f.checkLast(ctx)
}

// checkLast returns ErrFrameGone unless the log has the last frame. It must follow the creation of the consumer, which a
// later loss then ends.
func (f *Frames) checkLast(ctx context.Context) error {
	if f.last.Seq == 0 {
		return nil
	}
	switch found, err := f.l.frame(ctx, f.last.Seq, markOnly); {
	case err != nil:
		return fmt.Errorf("frame of %s at log sequence %d: %w", f.l.addr, f.last.Seq, err)
	case found.Mark() != f.last:
		return ErrFrameGone
	}
	return nil
}

// Next waits for the next frame.
func (f *Frames) Next(ctx context.Context) (Stored, error) {
	for {
		s, ok, err := f.Ready(ctx)
		if err != nil || ok {
			return s, err
		}
		f.extend()
		f.quiet.Reset(maxQuiet)
		select {
		case m := <-f.in:
			if s, ok, err = f.message(ctx, m); err != nil || ok {
				return s, err
			}
		case status, open := <-f.status:
			switch {
			case !open || status == nats.CLOSED:
				err = fmt.Errorf("read %s: %w", f.l.addr, nats.ErrConnectionClosed)
			default:
				err = f.replaceConsumer(ctx, nats.ErrDisconnected) // pull requests do not survive a reconnect
			}
		case <-f.quiet.C:
			err = f.wasQuiet(ctx)
		case <-f.allowed.Done():
			err = fmt.Errorf("read %s: %w", f.l.addr, translate(context.Cause(f.allowed)))
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			return Stored{}, err
		}
	}
}

// wasQuiet handles a consumer that has sent nothing for maxQuiet. One that waits for its turn gets no heartbeats, and is
// alive while the connection receives the messages of others.
func (f *Frames) wasQuiet(ctx context.Context) error {
	if !f.puller.Waiting() {
		return f.replaceConsumer(ctx, errNoHeartbeat)
	}
	before := f.received
	if f.received = f.l.nc.Stats().InMsgs; f.received == before {
		return nil
	}
	return f.alive()
}

func (f *Frames) alive() error {
	if f.Alive == nil {
		return nil
	}
	return f.Alive()
}

// Ready returns the next frame if one is buffered. It blocks only to replace the consumer. Once ctx is done it returns an
// error, even if frames are buffered.
func (f *Frames) Ready(ctx context.Context) (s Stored, ok bool, err error) {
	for {
		if err := ctx.Err(); err != nil {
			return s, false, err
		}
		if f.inflow == nil { // an earlier call ended while it replaced the consumer
			if err = f.replaceConsumer(ctx, errNoHeartbeat); err != nil {
				return s, false, err
			}
		}
		select {
		case m := <-f.in:
			if s, ok, err = f.message(ctx, m); err != nil || ok {
				return s, ok, err
			}
		default:
			return s, false, nil
		}
	}
}

// message handles one message of the consumer. ok reports whether it is a frame.
func (f *Frames) message(ctx context.Context, m *nats.Msg) (s Stored, ok bool, err error) {
	f.took(len(m.Data))
	if statusOf(m) != "" {
		if pullRefused(m) {
			return f.large(ctx)
		}
		return s, false, f.check(ctx, m)
	}
	d, ok := new(jsapi.AckParser).Parse(m.Reply)
	if !ok {
		return s, false, fmt.Errorf("read %s: %w: a delivery has the reply subject %q", f.l.addr, ErrDamaged, m.Reply)
	}
	if d.ConsumerSeq != f.delivered+1 || d.StreamSeq < f.next {
		return s, false, f.replaceConsumer(ctx, fmt.Errorf("delivery %d comes after %d", d.ConsumerSeq, f.delivered))
	}
	f.delivered, f.next = d.ConsumerSeq, d.StreamSeq+1
	f.last, f.pause, f.differs = Mark{d.StreamSeq, d.UnixNano}, 0, false
	return Stored{Seq: d.StreamSeq, Payload: m.Data, Time: time.Unix(0, d.UnixNano)}, true, nil
}

// large reads the next frame by itself, because it may be too large for a leaf node's link. The next call of Ready
// creates a consumer after it.
func (f *Frames) large(ctx context.Context) (s Stored, ok bool, err error) {
	f.drop()
	if s, err = f.l.From(ctx, f.next); err == nil {
		err = f.checkLast(ctx)
	}
	switch {
	case Temporary(err), err == nil && s.Seq < f.next:
		return Stored{}, false, f.replaceConsumer(ctx, cmp.Or(err, errDiffers))
	case err != nil:
		return Stored{}, false, fmt.Errorf("read %s: %w", f.l.addr, err)
	}
	f.next, f.last, f.pause = s.Seq+1, s.Mark(), 0
	return s, true, nil
}

// check handles a status message. Anything but a heartbeat of a consumer that has delivered all frames replaces the consumer.
func (f *Frames) check(ctx context.Context, m *nats.Msg) error {
	if err := lost(m, f.delivered); err != nil {
		return f.replaceConsumer(ctx, err)
	}
	f.pause = 0
	if !f.l.Replicated() {
		return f.alive()
	}
	newest, ok := f.l.newestFrame(ctx)
	differed := f.differs // once may be a frame on its way
	switch f.differs = ok && (newest >= f.next || newest < f.last.Seq); {
	case f.differs && differed:
		return f.replaceConsumer(ctx, errDiffers)
	case f.differs || !ok:
		return nil
	}
	return f.alive()
}

// begin creates a consumer that starts at the next frame.
func (f *Frames) begin(ctx context.Context) error {
	config := jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: f.next}
	if !f.l.fitsGet(largestMessage) && !jsapi.Local(f.l.nc, f.l.location.Load().info) {
		config.MaxRequestMaxBytes = int(f.l.nc.MaxPayload()) // so no larger frame is delivered
	}
	c, err := f.l.newConsumer(ctx, config)
	if err != nil {
		return err
	}
	f.delivered, f.differs = 0, false
	f.inflow, err = f.l.newInflow(c.CachedInfo().Name, config.MaxRequestMaxBytes, f.expected)
	return err
}

// replaceConsumer replaces the consumer. It tries until ctx ends, the log or the last frame is gone, or a permission is
// missing.
func (f *Frames) replaceConsumer(ctx context.Context, why error) error {
	f.drop()
	for {
		if err := backoff.Sleep(ctx, f.pause); err != nil {
			return err
		}
		f.pause = min(2*f.pause+50*time.Millisecond, requestTimeout)
		err := f.l.Current(ctx)
		if err == nil {
			err = f.begin(ctx)
		}
		if err == nil {
			err = f.checkLast(ctx)
		}
		if err == nil {
			return nil
		}
		f.drop()
		if errors.Is(err, ErrNotFound) || errors.Is(err, ErrFrameGone) || errors.Is(err, nats.ErrConnectionClosed) || errors.Is(err, nats.ErrPermissionViolation) {
			return fmt.Errorf("read %s: %w; while replacing the consumer after: %w", f.l.addr, err, why)
		}
	}
}

// drop deletes the consumer.
func (f *Frames) drop() {
	if f.inflow != nil {
		f.inflow.close()
		f.l.deleteConsumer(f.consumer)
		f.inflow = nil
	}
}

// Close releases the consumer and the subscription.
func (f *Frames) Close() {
	f.quiet.Stop()
	f.l.nc.RemoveStatusListener(f.status)
	f.drop()
}
