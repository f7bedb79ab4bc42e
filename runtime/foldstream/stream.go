// Package foldstream appends and reads the typed records of a nova stream, and connects a projection to it. Generated code
// wraps [New]. It is apart from package runtime so that programs without streams do not link the client.
package foldstream

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Stream is a stream whose records are messages of type E. It is safe for concurrent use. Its errors are those of package
// client.
type Stream[E proto.Message] struct {
	log    streamLog
	source runtime.StreamLog // set by Of
	// words returns the vocabulary of binary records. It is a pointer so that a Stream stays comparable.
	words *func() *vocabulary.Vocabulary
}

// New returns the stream at addr. It does not contact the server. If addr or E's stream option is invalid, each use fails.
func New[E proto.Message](c *client.Client, addr string) *Stream[E] {
	var zero E
	codec, err := rowcodec.CompileStream(zero.ProtoReflect().Type())
	if c == nil {
		err = errors.New("stream has no client")
	} else if err == nil {
		_, err = nova.ParseAddr(addr)
	}
	words := sync.OnceValue(func() *vocabulary.Vocabulary { return vocabulary.Of(zero.ProtoReflect().Descriptor(), false) })
	return &Stream[E]{log: streamLog{c: c, addr: addr, codec: codec, err: err}, words: &words}
}

// Log returns the stream as the source of a projection. It is for generated code.
func (s *Stream[E]) Log() runtime.StreamLog {
	switch {
	case s.source == nil:
		return &projectionLog{streamLog: s.log}
	case s.log.c == nil:
		return s.source
	}
	return splitLog{s.source, &projectionLog{streamLog: s.log, noProducer: true}}
}

// Of returns a stream whose projections read source. If that has a method Client, all else goes through its result. It is for
// package foldtest.
func Of[E proto.Message](source runtime.StreamLog) *Stream[E] {
	var c *client.Client
	if served, ok := source.(interface{ Client() *client.Client }); ok {
		c = served.Client()
	}
	s := New[E](c, source.Name())
	s.source = source
	return s
}

// Info returns the stream's creation time, retention and bounds, as the Live option of package rounds needs them.
func (s *Stream[E]) Info(ctx context.Context) (kv.LogInfo, error) { return s.log.Info(ctx) }

// Append appends the records as one batch, as [client.Client.Append] does. It returns the number after the last of them,
// which is what WaitApplied and the next AppendMatch take.
func (s *Stream[E]) Append(ctx context.Context, records ...E) (runtime.Seq, error) {
	batch, err := s.Encode(records...)
	if err != nil {
		return 0, err
	}
	return endOf(s.log.c.Append(ctx, s.log.addr, batch...))
}

// AppendMatch is like Append, but returns a [*client.SequenceError] unless the first record gets the expected number.
// After an unknown outcome, repeat it with the same number, as for [client.Client.AppendMatch].
func (s *Stream[E]) AppendMatch(ctx context.Context, expected runtime.Seq, records ...E) (runtime.Seq, error) {
	batch, err := s.Encode(records...)
	if err != nil {
		return 0, err
	}
	return endOf(s.log.c.AppendMatch(ctx, s.log.addr, expected.Seq(), batch...))
}

func endOf(r *client.AppendResult, err error) (runtime.Seq, error) {
	if err != nil {
		return 0, err
	}
	return runtime.Seq(r.End.SeqNum), nil
}

// Encode returns the records in the form that package client takes, to add headers or to use a [client.Producer].
func (s *Stream[E]) Encode(records ...E) ([]client.Record, error) {
	if s.log.err != nil {
		return nil, s.log.err
	}
	bodies, err := rowcodec.EncodeRecords(s.log.codec, records)
	return client.Bodies(bodies...), err
}

// Read yields the records as [client.Client.Read] does. For one that can't be decoded it yields a [*fold.Rejection] and a
// record without a Value, and goes on. That includes a binary record with a field to which the schema gives another wire type.
//
// To resume after the record r, set o.SeqNum to r.SeqNum+1 and o.PreviousTimestamp to r.Time.UnixMilli().
func (s *Stream[E]) Read(ctx context.Context, o client.ReadOptions) iter.Seq2[runtime.Record[E], error] {
	return func(yield func(runtime.Record[E], error) bool) {
		if s.log.err != nil {
			yield(runtime.Record[E]{}, s.log.err)
			return
		}
		for raw, err := range s.log.c.Read(ctx, s.log.addr, o) {
			if err != nil {
				yield(runtime.Record[E]{}, err)
				return
			}
			u, value := updateOf(&raw), s.log.codec.Message.New().Interface().(E)
			if err = s.decode(raw.Body, value); err != nil {
				value, err = *new(E), fmt.Errorf("record %d of %s: %w", raw.SeqNum, s.log.addr, &runtime.Rejection{Code: runtime.ValueDecode, Err: err})
			}
			if !yield(runtime.RecordOf(&u, value), err) {
				return
			}
		}
	}
}

// decode fails for a field whose wire type has changed. Protobuf would leave that field empty.
func (s *Stream[E]) decode(body []byte, dst E) error {
	if err := s.log.codec.Decode(body, dst); err != nil || s.log.codec.Schema.Codec != foldv1.Codec_CODEC_PROTO {
		return err
	}
	words := (*s.words)()
	if change := words.FirstTypeChange(words.Unknown(body)); change != "" {
		return errors.New(change)
	}
	return nil
}

// Presenting returns a copy of s whose appends, and the decisions of its projections, present a fencing token.
func (s *Stream[E]) Presenting(token string) *Stream[E] {
	own := *s
	if s.log.err == nil {
		own.log.c = s.log.c.Presenting(token)
	}
	return &own
}

// Campaign blocks until this process leads the stream, as [client.Client.Campaign] does. Pass the term's token to Presenting.
func (s *Stream[E]) Campaign(ctx context.Context, ttl time.Duration) (*client.Term, error) {
	if s.log.err != nil {
		return nil, s.log.err
	}
	return s.log.c.Campaign(ctx, s.log.addr, ttl)
}

// Fence installs a fencing token and returns the tail, as [client.Client.Fence] does.
func (s *Stream[E]) Fence(ctx context.Context, token string) (runtime.Seq, error) {
	if s.log.err != nil {
		return 0, s.log.err
	}
	tail, err := s.log.c.Fence(ctx, s.log.addr, token)
	return runtime.Seq(tail.SeqNum), err
}
