package life

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// subject returns the subject of a key in the bucket edge.
func subject(key string) string { return subjectIn(record.Edge, key) }

func subjectIn(bucket, key string) string { return "$KV." + bucket + "." + key }

// stamp returns a text that no other write gets.
func (w *world) stamp() string { return fmt.Sprint("plain-", w.serial.Add(1)) }

// write stores a value, an invalid value or a delete with plain nats.go, and records the call.
func (w *world) write(ctx context.Context, row record.Row) error {
	ctx, cancel := context.WithTimeout(ctx, lostRequest)
	defer cancel()
	msg := nats.NewMsg(subject(row.Key))
	switch {
	case row.Deleted:
		msg.Header.Set("KV-Operation", "DEL")
	case row.Invalid:
		msg.Data = []byte("this is not JSON")
	default:
		row.Stamp = cmp.Or(row.Stamp, w.stamp())
		msg.Data = fmt.Appendf(nil, `{"stamp":%q}`, row.Stamp)
	}
	options := []jetstream.PublishOpt{jetstream.WithRetryAttempts(0)}
	// A paused server can pass on a write long after it has timed out. A bad value must not come back after its correction.
	if row.Key == record.BadKey || row.Key == record.FragileKey || row.Key == record.PickyKey {
		last, err := w.lastRevision(ctx, row.Key)
		if err != nil {
			return err
		}
		options = append(options, jetstream.WithExpectLastSequencePerSubject(last))
	}
	call := record.Record{Kind: record.PlainWrite, Start: time.Now()}
	ack, err := w.js.PublishMsg(ctx, msg, options...)
	call.Finish(err)
	if err == nil {
		row.Rev = ack.Sequence
	}
	call.Wrote = []record.Row{row}
	w.records.Add(call)
	return err
}

// lastRevision returns the revision of a key's last message, or 0 if it has none.
func (w *world) lastRevision(ctx context.Context, key string) (uint64, error) {
	stream, err := w.js.Stream(ctx, "KV_"+record.Edge)
	if err != nil {
		return 0, err
	}
	last, err := stream.GetLastMsgForSubject(ctx, subject(key))
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return last.Sequence, nil
}

// insist repeats a write until it is acknowledged.
func (w *world) insist(ctx context.Context, row record.Row) error {
	return await(ctx, "a write of "+row.Key, func(ctx context.Context) error { return w.write(ctx, row) })
}

func (w *world) putAll(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if err := w.insist(ctx, record.Row{Key: key}); err != nil {
			return err
		}
	}
	return nil
}

// keepKeysBusy overwrites the busy keys in short bursts, until ctx ends.
func (w *world) keepKeysBusy(ctx context.Context, random *rand.Rand) {
	const burst, every = 4, 100 * time.Millisecond
	for sleep(ctx, every) == nil {
		for range burst {
			key := record.BusyKeys[random.IntN(len(record.BusyKeys))]
			_ = w.write(ctx, record.Row{Key: key}) // it is recorded, and may fail while a server is faulty
		}
	}
}

// importRows adds new rows to a group as fast as the bucket takes them. They are not recorded: the end of a life compares them.
func (w *world) importRows(ctx context.Context, group string, count int) error {
	stamp := w.stamp()
	value := fmt.Appendf(nil, `{"stamp":%q,"padding":%q}`, stamp, strings.Repeat("x", 300))
	var puts []*nats.Msg
	for i := range count {
		puts = append(puts, &nats.Msg{Subject: subject(fmt.Sprintf("item.%s.%s-%d", group, stamp, i)), Data: value})
	}
	return w.publishMany(ctx, puts)
}

// publishMany repeats each message until it is acknowledged.
func (w *world) publishMany(ctx context.Context, all []*nats.Msg) error {
	const atOnce = 250
	for msgs := range slices.Chunk(all, atOnce) {
		err := await(ctx, "an import", func(ctx context.Context) (err error) {
			msgs, err = w.publishAll(ctx, msgs)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// publishAll sends the messages, and returns those that were not acknowledged.
func (w *world) publishAll(ctx context.Context, msgs []*nats.Msg) (failed []*nats.Msg, err error) {
	var acks []jetstream.PubAckFuture
	for _, msg := range msgs {
		// nats.go sets the reply subject of a message, and refuses one that has it.
		ack, err := w.js.PublishMsgAsync(&nats.Msg{Subject: msg.Subject, Header: msg.Header, Data: msg.Data})
		if err != nil {
			return msgs, err
		}
		acks = append(acks, ack)
	}
	for i, ack := range acks {
		select {
		case <-ack.Ok():
		case err = <-ack.Err():
			failed = append(failed, msgs[i])
		case <-ctx.Done():
			return append(failed, msgs[i:]...), ctx.Err()
		}
	}
	return failed, err
}
