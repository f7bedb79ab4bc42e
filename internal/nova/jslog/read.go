package jslog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Frames are a log's frames in order, from one place on; they go on as long as the log does. A consumer of the log that is
// lost, or that left something out, is replaced by one that begins behind the last frame. It is used by one goroutine.
type Frames struct {
	l    *Log
	next uint64 // the sequence of the log that the next frame has at least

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

// errNotHeard is a consumer that does not say any more that it is there.
var errNotHeard = errors.New("the consumer is silent")

// Frames reads from a sequence of the log on. Close it.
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
				err = f.again(ctx, nats.ErrDisconnected) // what was asked for over the connection before is gone
			}
		case <-f.quiet.C:
			if !f.puller.Waiting() {
				err = f.again(ctx, errNotHeard)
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

// Ready is the next frame, if it is here already; it does not wait for the log, unless the consumer has to be replaced. It
// gives none any more once ctx has ended, however many are here.
func (f *Frames) Ready(ctx context.Context) (s Stored, ok bool, err error) {
	for {
		if err := ctx.Err(); err != nil {
			return s, false, err
		}
		if f.inflow == nil { // an earlier call ended while it replaced the consumer
			if err = f.again(ctx, errNotHeard); err != nil {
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

// message reads one message of the consumer; ok says that it is a frame.
func (f *Frames) message(ctx context.Context, m *nats.Msg) (s Stored, ok bool, err error) {
	f.took(len(m.Data))
	if statusOf(m) != "" {
		if err := f.check(ctx, m); err != nil {
			return s, false, f.again(ctx, err)
		}
		return s, false, nil
	}
	d, ok := deliveryOf(m.Reply)
	if !ok {
		return s, false, fmt.Errorf("read %s: %w: a delivery has the reply subject %q", f.l.addr, ErrDamaged, m.Reply)
	}
	if d.consumerSeq != f.delivered+1 || d.streamSeq < f.next {
		return s, false, f.again(ctx, fmt.Errorf("delivery %d comes after %d", d.consumerSeq, f.delivered))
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

// begin makes a consumer that begins at the next frame.
func (f *Frames) begin(ctx context.Context) error {
	c, err := f.l.newConsumer(ctx, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: f.next})
	if err != nil {
		return err
	}
	f.delivered, f.idle, f.behind = 0, 0, false
	f.inflow, err = f.l.newInflow(c.CachedInfo().Name)
	return err
}

// again replaces the consumer. It tries until ctx ends, the log is gone, or a permission is missing.
func (f *Frames) again(ctx context.Context, why error) error {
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
			return fmt.Errorf("read %s: %w; begun again because of: %w", f.l.addr, err, why)
		}
	}
}

// drop gives the consumer up.
func (f *Frames) drop() {
	if f.inflow != nil {
		f.inflow.close()
		f.l.deleteConsumer(f.consumer)
		f.inflow = nil
	}
}

// Close ends the reading.
func (f *Frames) Close() {
	f.quiet.Stop()
	f.l.nc.RemoveStatusListener(f.status)
	f.drop()
}
