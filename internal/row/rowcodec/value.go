package rowcodec

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/wire"
)

// The Content-Type headers that writers send.
const (
	contentTypeProto = "application/protobuf"
	contentTypeJSON  = "application/json"
	contentTypeRaw   = "application/octet-stream"
)

// codecs are a table's value codecs. They are immutable.
type codecs struct {
	// all are the codecs that are read: the written one, then also_read in order.
	all []foldv1.Codec
	// binary creates messages, and is the PROTO codec.
	binary *wire.Codec
	// payload is the field that holds a RAW or JSON_VALUE value; nil without such a codec.
	payload protoreflect.FieldDescriptor
	// json is the first JSON codec in all, if any. If there are several, their common header selects none.
	json        foldv1.Codec
	severalJSON bool
	// untyped is true if plain JSON is read into a message that contains a google.protobuf.Value.
	untyped bool
	// noEnums is true if the message is known to contain no enum.
	noEnums bool
	// hasAny is true if the message can contain a google.protobuf.Any.
	hasAny bool
	// flat is true if the message is known to contain no other message.
	flat bool
	// zeroKeys are the key fields that are read as zero if they are unset.
	zeroKeys []zeroKey
	// hasSecrets reports whether the message can hold a field with debug_redact.
	hasSecrets func() bool
	// filled are the paths of the fields that the key fills.
	filled fieldPaths
	// contentType is what writers send, "" for no header.
	contentType string
	// unknownLog gets one warning about a JSON name that the schema lacks, and holds nil afterwards. It is nil outside a fold.
	unknownLog *atomic.Pointer[slog.Logger]
}

// WithLogger returns a copy of c that warns once when it skips a name in a JSON value.
func (c *Table) WithLogger(log *slog.Logger) *Table {
	if log == nil || c.codecs.json == foldv1.Codec_CODEC_UNSPECIFIED {
		return c
	}
	own := *c
	own.codecs.unknownLog = new(atomic.Pointer[slog.Logger])
	own.codecs.unknownLog.Store(log.With("table", c.Name))
	return &own
}

func compileCodecs(t *schema.Table, mt protoreflect.MessageType) codecs {
	s, md := codecs{all: append([]foldv1.Codec{t.Codec}, t.AlsoRead...), binary: wire.NewCodec(mt)}, mt.Descriptor()
	if len(s.all) > 1 || t.Codec != foldv1.Codec_CODEC_PROTO {
		s.contentType = contentTypeOf(t.Codec)
	}
	for _, c := range slices.Backward(s.all) {
		if contentTypeOf(c) == contentTypeJSON {
			s.json, s.severalJSON = c, s.json != foldv1.Codec_CODEC_UNSPECIFIED
		}
	}
	for _, v := range t.Vars {
		if t.Bind == foldv1.Bind_BIND_FILL && !v.KeyOnly() {
			s.filled = append(s.filled, v.Path)
		}
	}
	if s.reads(foldv1.Codec_CODEC_RAW) || s.reads(foldv1.Codec_CODEC_JSON_VALUE) {
		s.payload = payloadField(t, md)
	}
	if s.reads(foldv1.Codec_CODEC_JSON) || s.reads(foldv1.Codec_CODEC_JSON_VALUE) {
		s.untyped = mayContain(md, isUntyped, map[protoreflect.FullName]bool{})
	}
	s.hasSecrets = lazySecrets(md)
	s.noEnums = !mayContain(md, hasEnum, map[protoreflect.FullName]bool{})
	s.hasAny = mayContain(md, isAny, map[protoreflect.FullName]bool{})
	s.flat = !hasMessageField(md)
	s.zeroKeys = zeroKeysOf(t)
	return s
}

func contentTypeOf(c foldv1.Codec) string {
	switch c {
	case foldv1.Codec_CODEC_PROTOJSON, foldv1.Codec_CODEC_JSON, foldv1.Codec_CODEC_JSON_VALUE:
		return contentTypeJSON
	case foldv1.Codec_CODEC_RAW:
		return contentTypeRaw
	}
	return contentTypeProto
}

// WritesJSON reports whether the table's writers store JSON.
func (c *Table) WritesJSON() bool { return contentTypeOf(c.Schema.Codec) == contentTypeJSON }

// payloadField returns the one field of a table's message that is not in its key.
func payloadField(t *schema.Table, md protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	inKey := map[protoreflect.FieldNumber]bool{}
	for i := range t.Vars {
		if v := &t.Vars[i]; !v.KeyOnly() {
			inKey[v.Path[0].Number()] = true
		}
	}
	fields := md.Fields()
	for i := range fields.Len() {
		if fd := fields.Get(i); !inKey[fd.Number()] {
			return fd
		}
	}
	return nil
}

func (s *codecs) reads(c foldv1.Codec) bool {
	return slices.Contains(s.all, c)
}

// chosen returns the codec for a value with this header. If the header selects none, sure is false and c is the first to
// try.
func (s *codecs) chosen(contentType string) (c foldv1.Codec, sure bool) {
	if len(s.all) == 1 {
		return s.all[0], true
	}
	if c := s.named(contentType); s.reads(c) && (c != s.json || !s.severalJSON) {
		return c, true
	}
	return s.all[0], false
}

// named returns the codec that a Content-Type header names, ignoring its parameters.
func (s *codecs) named(contentType string) foldv1.Codec {
	if contentType == "" {
		return foldv1.Codec_CODEC_UNSPECIFIED
	}
	media, _, _ := strings.Cut(contentType, ";")
	media = strings.TrimSpace(media)
	is := func(names ...string) bool {
		for _, n := range names {
			if strings.EqualFold(media, n) {
				return true
			}
		}
		return false
	}
	switch {
	case is(contentTypeProto, "application/x-protobuf", "application/vnd.google.protobuf"):
		return foldv1.Codec_CODEC_PROTO
	case is(contentTypeJSON, "text/json", "application/x-json"):
		return s.json
	case is(contentTypeRaw), s.rawText() && is("text/plain"):
		return foldv1.Codec_CODEC_RAW
	}
	return foldv1.Codec_CODEC_UNSPECIFIED
}

// rawText reports whether a RAW value is text.
func (s *codecs) rawText() bool {
	return s.payload != nil && s.payload.Kind() == protoreflect.StringKind
}

// decode resets dst and decodes value into it.
func (s *codecs) decode(value []byte, contentType string, dst proto.Message) error {
	if c, sure := s.chosen(contentType); sure {
		return s.decodeAs(c, value, dst)
	}
	var text strings.Builder
	for i, c := range s.all {
		err := s.decodeAs(c, value, dst)
		if err == nil {
			return nil
		}
		if i > 0 {
			text.WriteString("; ")
		}
		fmt.Fprintf(&text, "%s: %v", strings.TrimPrefix(c.String(), "CODEC_"), err)
	}
	return fmt.Errorf("no codec of the table can decode the value, and content type %q selects none: %s", contentType, text.String())
}

var errNotUTF8 = errors.New("a string value is not valid UTF-8")

func (s *codecs) decodeAs(c foldv1.Codec, value []byte, dst proto.Message) error {
	switch c {
	case foldv1.Codec_CODEC_PROTOJSON:
		return s.jsonError(s.decodeJSON(value, false, dst))
	case foldv1.Codec_CODEC_JSON:
		return s.jsonError(s.decodePlain(value, nil, dst))
	case foldv1.Codec_CODEC_JSON_VALUE:
		return s.jsonError(s.decodePlain(value, s.payload, dst))
	case foldv1.Codec_CODEC_RAW:
		return s.decodeRaw(value, dst)
	}
	proto.Reset(dst)
	return s.binary.Merge(value, dst)
}

func (s *codecs) decodeRaw(value []byte, dst proto.Message) error {
	if !s.isRaw(value) {
		return errNotUTF8
	}
	proto.Reset(dst)
	if s.rawText() {
		dst.ProtoReflect().Set(s.payload, protoreflect.ValueOfString(string(value)))
	} else {
		dst.ProtoReflect().Set(s.payload, protoreflect.ValueOfBytes(append([]byte{}, value...)))
	}
	return nil
}

// isRaw reports whether value is valid for the RAW codec.
func (s *codecs) isRaw(value []byte) bool { return !s.rawText() || utf8.Valid(value) }

// encode returns m in the written codec. The result does not alias m.
func (s *codecs) encode(m proto.Message) ([]byte, error) {
	switch s.all[0] {
	case foldv1.Codec_CODEC_PROTOJSON:
		return encodeJSON(m)
	case foldv1.Codec_CODEC_JSON, foldv1.Codec_CODEC_JSON_VALUE:
		value, err := s.encodePlain(m, s.all[0])
		return value, scrub(err, m)
	case foldv1.Codec_CODEC_RAW:
		v := m.ProtoReflect().Get(s.payload)
		if !s.rawText() {
			return append([]byte{}, v.Bytes()...), nil
		}
		if !utf8.ValidString(v.String()) {
			return nil, errNotUTF8
		}
		return []byte(v.String()), nil
	}
	_, dynamic := m.(*dynamicpb.Message) // its fields would be in random order
	return proto.MarshalOptions{Deterministic: dynamic}.Marshal(m)
}

// encodeJSON returns m as compact protojson. protojson alone varies its whitespace from build to build.
func encodeJSON(m proto.Message) ([]byte, error) {
	spaced, err := protojson.Marshal(m)
	if err != nil {
		return nil, scrub(err, m)
	}
	var out bytes.Buffer
	out.Grow(len(spaced))
	if err := json.Compact(&out, spaced); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// HasUnread reports whether a value that decodes to m has a JSON member or a binary field that the schema lacks.
func (c *Table) HasUnread(value []byte, contentType string, m proto.Message) bool {
	e, err := c.Edit(value, contentType, m)
	if err != nil { // some member has no single place in m
		return true
	}
	if e.root != nil {
		return e.root.skipped != nil
	}
	_, found := UnknownField(m)
	return found
}
