package foldtest

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// stream implements projection.Log in memory.
type stream struct {
	codec   *rowcodec.Stream
	client  *client.Client
	err     error // of making those
	created time.Time

	mu      sync.Mutex
	records []kv.Update
	grown   chan struct{} // closed and replaced by each append
}

func newStream(record protoreflect.MessageType) *stream {
	s := &stream{created: time.Now(), grown: make(chan struct{})}
	if s.codec, s.err = rowcodec.CompileStream(record); s.err == nil {
		s.client, s.err = client.New("http://foldtest.invalid", client.WithHTTPClient(newServer(s)))
	}
	return s
}

func (s *stream) Name() string                     { return "nova://foldtest/memory" }
func (s *stream) Codec() (*rowcodec.Stream, error) { return s.codec, s.err }
func (s *stream) Client() *client.Client           { return s.client }
func (s *stream) Close()                           {}

// current returns the records, and a channel that is closed when there are more.
func (s *stream) current() ([]kv.Update, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records, s.grown
}

func (s *stream) Tail(context.Context) (uint64, error) {
	records, _ := s.current()
	return uint64(len(records)), nil
}

func (s *stream) Info(ctx context.Context) (kv.LogInfo, error) {
	tail, err := s.Tail(ctx)
	return kv.LogInfo{Bucket: s.Name(), Created: s.created, First: 1, Last: tail, Messages: tail, Retention: kv.Retention{First: 1}}, err
}

func (s *stream) Read(ctx context.Context, after uint64, follow bool, f func(kv.Update)) error {
	for {
		records, grown := s.current()
		for ; after < uint64(len(records)); after++ {
			f(records[after])
			if !follow {
				return nil
			}
		}
		if !follow {
			return nil
		}
		select {
		case <-grown:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Append is not called: package foldstream appends through Client.
func (s *stream) Append(context.Context, uint64, string, [][]byte) (protocol.DecideAnswer, uint64, error) {
	return protocol.DecideRefused, 0, errors.ErrUnsupported
}

// add appends a record. The caller holds mu.
func (s *stream) add(headers string, body []byte) {
	now := time.Now().Truncate(time.Millisecond).UnixNano() // as precise as nova's
	s.records = append(s.records, kv.Update{Key: headers, Value: body, Version: kv.Revision(uint64(len(s.records) + 1)), UnixNano: now, Op: kv.OpPut})
	close(s.grown)
	s.grown = make(chan struct{})
}

func appendRecords[E proto.Message](s *stream, records []E) (tail uint64, err error) {
	bodies, err := rowcodec.EncodeRecords(s.codec, records)
	if err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, body := range bodies {
		s.add("", body)
	}
	return uint64(len(s.records)), nil
}
