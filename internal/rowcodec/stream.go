package rowcodec

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/wire"
	"github.com/typedfold/fold/runtime/schema"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Stream is the codec of one stream's records. It is immutable and safe for concurrent use.
type Stream struct {
	Schema  *schema.Stream
	Message protoreflect.MessageType
	codecs  codecs
}

// CompileStream returns the codec that a message's stream option describes.
func CompileStream(mt protoreflect.MessageType) (*Stream, error) {
	s, problems := schema.CompileStream(mt.Descriptor())
	if len(problems) > 0 {
		return nil, fmt.Errorf("schema of %s: %w", mt.Descriptor().FullName(), problems[0])
	}
	return &Stream{Schema: s, Message: mt, codecs: codecs{all: []foldv1.Codec{s.Codec}, binary: wire.NewCodec(mt)}}, nil
}

// Decode resets dst and decodes a record's body into it.
func (s *Stream) Decode(body []byte, dst proto.Message) error { return s.codecs.decode(body, "", dst) }

// EncodeRecords returns the body of each message.
func EncodeRecords[E proto.Message](s *Stream, messages []E) (bodies [][]byte, err error) {
	bodies = make([][]byte, len(messages))
	for i, m := range messages {
		if !m.ProtoReflect().IsValid() {
			return nil, fmt.Errorf("record %d of the batch is nil", i)
		}
		if bodies[i], err = s.codecs.encode(m); err != nil {
			return nil, fmt.Errorf("encode record %d of the batch: %w", i, err)
		}
	}
	return bodies, nil
}

// AppendStable is like Encode, but appends the value, and writes maps in the order of their keys so that every node
// computes the same bytes.
func (c *Table) AppendStable(dst []byte, m proto.Message) ([]byte, error) {
	if c.Schema.Codec == foldv1.Codec_CODEC_PROTO {
		return c.codecs.binary.Append(dst, c.withoutFilled(m))
	}
	value, err := c.Encode(m)
	return append(dst, value...), err
}
