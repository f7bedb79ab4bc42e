package foldstream

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/runtime/protocol"
)

// replyTimeout bounds the wait for a producer, which would otherwise resend for as long as the server is down.
const replyTimeout = 30 * time.Second

// projectionLog is the stream of one projection. Its decisions go through a producer, which takes half as long as a
// call of its own. No decision waits for the producer to open, since a proxy may not let it.
type projectionLog struct {
	streamLog
	mu         sync.Mutex
	producer   *client.Producer
	noProducer bool               // after Close, or without HTTP/2
	stopOpen   context.CancelFunc // set while the producer is being opened
	opening    sync.WaitGroup
}

// openProducer opens the producer in the background. The caller must hold mu.
func (l *projectionLog) openProducer() {
	ctx, cancel := context.WithCancel(context.Background())
	l.stopOpen = cancel
	l.opening.Go(func() {
		defer cancel()
		p, err := l.c.OpenStream(ctx, l.addr)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.producer, l.stopOpen = p, nil
		l.noProducer = l.noProducer || errors.Is(err, client.ErrNeedsHTTP2)
	})
}

func (l *projectionLog) Append(ctx context.Context, match uint64, id string, bodies [][]byte) (protocol.DecideAnswer, uint64, error) {
	records := client.Bodies(bodies...)
	records[0].Headers = []client.Header{{Name: projection.DecisionHeader, Value: []byte(id)}}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.producer == nil && !l.noProducer && l.stopOpen == nil {
		l.openProducer()
	}
	if l.producer != nil && ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(ctx, replyTimeout)
		defer cancel()
		answer, tail, err := answerOf(l.producer.AppendMatch(ctx, match, records...))
		if answer == protocol.DecideAppended || answer == protocol.DecideMissed {
			return answer, tail, err
		}
		l.closeProducer()
		if answer == protocol.DecideUnknown {
			return answer, tail, err
		}
		// Nothing was written, but the reason may be an old one, such as an earlier fence.
	}
	return answerOf(l.c.AppendMatch(ctx, l.addr, match, records...))
}

// splitLog reads from one log and appends to another.
type splitLog struct {
	projection.Log
	to *projectionLog
}

func (l splitLog) Append(ctx context.Context, match uint64, id string, bodies [][]byte) (protocol.DecideAnswer, uint64, error) {
	return l.to.Append(ctx, match, id, bodies)
}

func answerOf(_ *client.AppendResult, err error) (_ protocol.DecideAnswer, tail uint64, _ error) {
	missed, _ := errors.AsType[*client.SequenceError](err)
	fenced, _ := errors.AsType[*client.FenceError](err)
	switch {
	case err == nil:
		return protocol.DecideAppended, 0, nil
	case errors.Is(err, client.ErrOutcomeUnknown), missed != nil && missed.Resent, fenced != nil && fenced.Resent:
		return protocol.DecideUnknown, 0, err
	case missed != nil:
		return protocol.DecideMissed, missed.Tail.SeqNum, err
	case errors.Is(err, client.ErrUnavailable):
		return protocol.DecideUnavailable, 0, err
	}
	return protocol.DecideRefused, 0, err
}

func (l *projectionLog) closeProducer() {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = l.producer.Close(now) // nobody waits for its results
	l.producer = nil
}

func (l *projectionLog) Close() {
	l.mu.Lock()
	l.noProducer = true
	if l.stopOpen != nil {
		l.stopOpen()
	}
	l.mu.Unlock()
	l.opening.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.producer != nil {
		l.closeProducer()
	}
}
