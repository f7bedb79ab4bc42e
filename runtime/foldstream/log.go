package foldstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// askTimeout bounds a question that is asked again, so that a connection that has gone silent does not delay the next.
const askTimeout = 10 * time.Second

// streamLog implements the reads of projection.Log with the client.
type streamLog struct {
	c     *client.Client
	addr  string
	codec *rowcodec.Stream
	err   error
}

func (l *streamLog) Name() string { return l.addr }

func (l *streamLog) Codec() (*rowcodec.Stream, error) { return l.codec, l.err }

func (l *streamLog) Info(ctx context.Context) (kv.LogInfo, error) {
	if l.err != nil {
		return kv.LogInfo{}, l.err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	d, err := l.c.DescribeStream(ctx, l.addr)
	if errors.Is(err, client.ErrNotFound) || errors.As(err, new(*client.ServerError)) {
		return kv.LogInfo{}, err
	} else if err != nil {
		return kv.LogInfo{}, projection.Unavailable(err)
	}
	first, keep := d.First.SeqNum, d.Retention
	tail := max(first, d.Tail.SeqNum) // the server reads the tail earlier
	return kv.LogInfo{
		Bucket: l.addr, Created: d.Created, First: first + 1, Last: tail, Messages: tail - first,
		Bytes: d.Bytes, MaxBytes: keep.MaxBytes, MaxMessages: keep.MaxRecords,
		Retention: kv.Retention{EvictsCurrentValues: first > 0 || keep != client.Retention{}, First: first + 1, MaxAge: keep.MaxAge},
	}, nil
}

// Reach implements capability.Reacher.
func (l *streamLog) Reach(ctx context.Context, heard func()) error {
	_, err := l.Info(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeStart: heard,
		GotConn:           func(httptrace.GotConnInfo) { heard() },
	}))
	return err
}

func (l *streamLog) Tail(ctx context.Context) (uint64, error) {
	tail, err := l.c.Tail(ctx, l.addr)
	if errors.Is(err, client.ErrUnavailable) {
		err = projection.Unavailable(err)
	}
	return tail.SeqNum, err
}

func (l *streamLog) Read(ctx context.Context, after uint64, follow bool, f func(kv.Update)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lose := func(err error) { cancel(projection.Unavailable(fmt.Errorf("read %s: %w", l.addr, err))) }
	o := client.ReadOptions{SeqNum: after, Follow: follow, Retrying: func(err error, _ time.Duration) { lose(err) }}
	if !follow {
		o.Limit = 1
		defer time.AfterFunc(replyTimeout, func() { lose(fmt.Errorf("no answer within %v", replyTimeout)) }).Stop()
	}
	for record, err := range l.c.Read(ctx, l.addr, o) {
		switch outside, _ := errors.AsType[*client.RangeError](err); {
		case outside != nil && after < outside.First.SeqNum:
			return &projection.Trimmed{Last: kv.Sample{Revision: outside.First.SeqNum, UnixNano: outside.First.Timestamp * 1e6}, Err: err}
		case errors.Is(err, client.ErrHistoryChanged):
			return &projection.Lost{Err: err}
		case err != nil:
			return cmp.Or(context.Cause(ctx), err)
		}
		f(updateOf(&record))
		after++
	}
	return nil
}

func updateOf(r *client.SequencedRecord) kv.Update {
	var headers []byte
	for _, h := range r.Headers {
		headers = projection.AppendHeader(headers, h.Name, h.Value)
	}
	return kv.Update{Key: rowcodec.AsString(headers), Value: r.Body, Version: kv.Revision(r.SeqNum + 1), UnixNano: r.Timestamp * 1e6, Op: kv.OpPut}
}
