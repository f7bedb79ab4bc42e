package jslog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Frames iterates over a log's frames and waits for new ones. If its consumer is lost or skips a message, it creates another
// after the last frame. It is not safe for concurrent use.
type Frames struct {
	l    *Log
	next uint64 // lowest possible log sequence of the next frame

	status chan nats.Status
	quiet  *time.Timer
	pause  time.Duration // before the next consumer is created; grows while consumers fail at once

	// The current consumer; inflow is nil when there is none.
	*inflow
	delivered uint64
	idle      int  // heartbeats since the last delivery
	behind    bool // the log had a further frame at the last heartbeat
}

// checkIdle is after how many heartbeats the log is asked for a further frame. A consumer on a replica that has stopped
// storing messages still sends heartbeats.
const checkIdle = 4

var errBehind = errors.New("the consumer's server is behind the log")

// errNoHeartbeat means that a consumer's heartbeats have stopped.
var errNoHeartbeat = errors.New("missed consumer heartbeats")

// Frames returns an iterator that starts at a log sequence. The caller must close it.
func (l *Log) Frames(ctx context.Context, seq uint64) (*Frames, error) {
	f := &Frames{l: l, next: max(seq, 1), quiet: time.NewTimer(time.Hour)}
	f.status = l.nc.StatusChanged(nats.CONNECTED, nats.CLOSED)
	if err := f.begin(ctx); err != nil {
		f.Close()
		return nil, fmt.Errorf("read %s: %w", l.addr, err)
	}
	return f, nil
}

// Next waits for the next frame.
func (f *Frames) Next(ctx context.Context) (Stored, error) {
	for {
		s, ok, err := f.Ready(ctx)
		if err != nil || ok {
			return s, err
		}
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
			if !f.puller.Waiting() {
				err = f.replaceConsumer(ctx, errNoHeartbeat)
			}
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
		if err := f.check(ctx, m); err != nil {
			return s, false, f.replaceConsumer(ctx, err)
		}
		return s, false, nil
	}
	d, ok := deliveryOf(m.Reply)
	if !ok {
		return s, false, fmt.Errorf("read %s: %w: a delivery has the reply subject %q", f.l.addr, ErrDamaged, m.Reply)
	}
	if d.consumerSeq != f.delivered+1 || d.streamSeq < f.next {
		return s, false, f.replaceConsumer(ctx, fmt.Errorf("delivery %d comes after %d", d.consumerSeq, f.delivered))
	}
	f.delivered, f.next = d.consumerSeq, d.streamSeq+1
	f.pause, f.idle, f.behind = 0, 0, false
	return Stored{Seq: d.streamSeq, Payload: m.Data, Time: time.Unix(0, d.unixNano)}, true, nil
}

// check handles a status message. An error means that the consumer must be replaced.
func (f *Frames) check(ctx context.Context, m *nats.Msg) error {
	if err := lost(m, f.delivered); err != nil {
		return err
	}
	if f.behind {
		return errBehind
	}
	f.pause = 0
	if f.idle++; f.idle%checkIdle == 0 && f.l.Replicated() {
		ctx, cancel := context.WithTimeout(ctx, heartbeat/2)
		defer cancel()
		further, _ := f.l.From(ctx, f.next) // without an answer, the next check decides
		f.behind = further.Seq > 0
	}
	return nil
}

// begin creates a consumer that starts at the next frame.
func (f *Frames) begin(ctx context.Context) error {
	c, err := f.l.newConsumer(ctx, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: f.next})
	if err != nil {
		return err
	}
	f.delivered, f.idle, f.behind = 0, 0, false
	f.inflow, err = f.l.newInflow(c.CachedInfo().Name)
	return err
}

// replaceConsumer replaces the consumer. It tries until ctx ends, the log is gone, or a permission is missing.
func (f *Frames) replaceConsumer(ctx context.Context, why error) error {
	f.drop()
	for {
		if err := sleep(ctx, f.pause); err != nil {
			return err
		}
		f.pause = min(2*f.pause+50*time.Millisecond, requestTimeout)
		err := f.l.Current(ctx)
		if err == nil {
			err = f.begin(ctx)
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, ErrNotFound) || errors.Is(err, nats.ErrConnectionClosed) || errors.Is(err, nats.ErrPermissionViolation) {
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
