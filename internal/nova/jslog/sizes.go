package jslog

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
)

const (
	// messageOverhead is JetStream's overhead per message in files, and memoryOverhead that in memory.
	messageOverhead = 34
	memoryOverhead  = 16
	// maxControlHeaders bounds the headers of a control message, excluding the names in them.
	maxControlHeaders = 512
	// sizesAtOnce is the number of messages per fetch.
	sizesAtOnce = 512
)

// ControlBytes returns an upper bound for the stored size of the messages that are not frames.
func (l *Log) ControlBytes() uint64 {
	return uint64((l.k + 1) * (messageOverhead + maxControlHeaders + len(l.name) + 3*len(l.control(l.k))))
}

// Sizes calls take with each frame's sequence and an upper bound for its stored size, until take returns false or the log's
// current end. It reads no payloads. It ends early if it notices that frames were skipped, as when a purge overtakes
// it. Appends can hide that.
func (l *Log) Sizes(ctx context.Context, take func(seq, bytes uint64) bool) error {
	c, err := l.newConsumer(ctx, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverAllPolicy, HeadersOnly: true})
	if err != nil {
		return fmt.Errorf("sizes of %s: %w", l.addr, err)
	}
	info := c.CachedInfo()
	defer l.deleteConsumer(info.Name)
	ctx, stop := natsperm.Watch(ctx, l.nc, l.api("CONSUMER.MSG.NEXT", info.Name))
	defer stop()

	var last *jetstream.MsgMetadata
	next := func(at *jetstream.MsgMetadata, bytes uint64) bool {
		if last != nil && skipped(last, at) {
			return false
		}
		last = at
		return take(at.Sequence.Stream, bytes) && at.NumPending > 0
	}
	for left := info.NumPending; left > 0; {
		n := min(left, sizesAtOnce, uint64(cmp.Or(info.Config.MaxRequestBatch, sizesAtOnce)))
		if more, err := l.someSizes(ctx, c, int(n), next); err != nil || !more {
			return translate(natsperm.Cause(ctx, err))
		}
		left -= n
	}
	return nil
}

// skipped reports whether frames between two deliveries were lost on the way, or purged.
func skipped(last, next *jetstream.MsgMetadata) bool {
	lost := next.Sequence.Consumer != last.Sequence.Consumer+1
	purged := next.Sequence.Stream > last.Sequence.Stream+1 && next.NumPending+1 < last.NumPending
	return lost || purged
}

// someSizes fetches the sizes of n messages.
func (l *Log) someSizes(
	ctx context.Context, c jetstream.Consumer, n int, take func(at *jetstream.MsgMetadata, bytes uint64) bool,
) (more bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	batch, err := c.Fetch(n, jetstream.FetchContext(ctx))
	if err != nil {
		return false, fmt.Errorf("sizes of %s: %w", l.addr, err)
	}
	for m := range batch.Messages() {
		n--
		at, bytes, err := l.sizeOf(m)
		if err != nil || !take(at, bytes) {
			return false, err
		}
	}
	if n > 0 {
		return false, fmt.Errorf("sizes of %s: %d messages did not arrive: %w", l.addr, n, cmp.Or(batch.Error(), ctx.Err(), nats.ErrTimeout))
	}
	return true, nil
}

func (l *Log) sizeOf(m jetstream.Msg) (at *jetstream.MsgMetadata, bytes uint64, err error) {
	at, err = m.Metadata()
	if err != nil {
		return nil, 0, fmt.Errorf("sizes of %s: %w", l.addr, err)
	}
	payload, err := strconv.ParseUint(m.Headers().Get(nats.MsgSize), 10, 64)
	if err != nil {
		return nil, 0, fmt.Errorf("sizes of %s: log sequence %d: %w", l.addr, at.Sequence.Stream, err)
	}

	overhead := uint64(messageOverhead)
	if l.stream.CachedInfo().Config.Storage == jetstream.MemoryStorage {
		overhead = memoryOverhead
	}
	return at, overhead + uint64(len(l.record)) + headerBytes(m.Headers()) + payload, nil
}

// headerBytes returns the encoded size of the headers.
func headerBytes(h nats.Header) uint64 {
	n := len("NATS/1.0\r\n\r\n")
	for name, values := range h {
		if name == nats.MsgSize {
			continue
		}
		for _, value := range values {
			n += len(name) + len(": \r\n") + len(value)
		}
	}
	return uint64(n)
}
