package rowcodec

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/row/wire"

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
	return NewStream(s, mt), nil
}

// NewStream returns the codec of a compiled stream option.
func NewStream(s *schema.Stream, mt protoreflect.MessageType) *Stream {
	c := codecs{all: []foldv1.Codec{s.Codec}, binary: wire.NewCodec(mt), hasSecrets: lazySecrets(mt.Descriptor())}
	return &Stream{Schema: s, Message: mt, codecs: c}
}

// Decode resets dst and decodes a record's body into it.
func (s *Stream) Decode(body []byte, dst proto.Message) error { return s.codecs.decode(body, "", dst) }

// DecodeKnown is Decode, and also describes the first name in a JSON body that the schema lacks, or returns "".
func (s *Stream) DecodeKnown(body []byte, dst proto.Message) (unknown string, err error) {
	if s.Schema.Codec != foldv1.Codec_CODEC_PROTOJSON {
		return "", s.Decode(body, dst)
	}
	strict := protojson.Unmarshal(body, dst)
	if strict == nil {
		return "", nil
	}
	unknown = strict.Error()
	if _, name, ok := strings.Cut(unknown, "): "); ok { // without the position, which differs from record to record
		unknown = name
	}
	if s.HasSecrets() { // the error may quote a value
		a := newAdapter(body, false)
		a.value(nil, s.Message.Descriptor(), nil)
		unknown = fmt.Sprintf("unknown name %q", *cmp.Or(a.unknown, new(secret.Placeholder)))
	}
	return Clip(unknown, 200), s.Decode(body, dst)
}

// LacksEvent reports whether a decoded record has an empty oneof and something that the schema lacks, which may be a member
// of it. unknown is from DecodeKnown, and is returned unless the record is binary.
func (s *Stream) LacksEvent(record proto.Message, unknown string) (string, bool) {
	oneofs := s.Message.Descriptor().Oneofs()
	for i := range oneofs.Len() {
		m := record.ProtoReflect()
		if o := oneofs.Get(i); o.IsSynthetic() || m.WhichOneof(o) != nil {
			continue
		}
		if number, _, n := protowire.ConsumeTag(m.GetUnknown()); n > 0 {
			unknown = fmt.Sprintf("unknown field number %d", number)
		}
		return unknown, unknown != ""
	}
	return unknown, false
}

// EncodeRecords returns the body of each message.
func EncodeRecords[E proto.Message](s *Stream, messages []E) (bodies [][]byte, err error) {
	bodies = make([][]byte, len(messages))
	for i, m := range messages {
		if !m.ProtoReflect().IsValid() {
			return nil, fmt.Errorf("record %d of the batch is nil", i)
		}
		if err = s.codecs.unknownEnumName(m); err == nil {
			bodies[i], err = s.codecs.encode(m)
		}
		if err != nil {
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
