package rowcodec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// TrimJSON returns value without a byte order mark and surrounding white space.
func TrimJSON(value []byte) []byte {
	return bytes.Trim(bytes.TrimPrefix(value, []byte("\xef\xbb\xbf")), " \t\r\n")
}

// decodePlain decodes CODEC_JSON, or CODEC_JSON_VALUE if field is not nil.
func (s *codecs) decodePlain(value []byte, field protoreflect.FieldDescriptor, dst proto.Message) error {
	switch value = TrimJSON(value); {
	case len(value) == 0, field == nil && string(value) == "null":
		value = []byte("{}")
	case field != nil:
		// Only a complete JSON value is wrapped, so that it can't set other fields.
		if err := json.Unmarshal(value, new(json.RawMessage)); err != nil {
			return fmt.Errorf("invalid JSON: %w", err)
		}
		name, _ := json.Marshal(field.JSONName()) // a string always encodes
		value = fmt.Appendf(nil, "{%s:%s}", name, value)
	}
	err := s.decodeJSON(value, dst)
	mayRound := s.untyped && hasLongDigits(value)
	if err == nil && !mayRound || !json.Valid(value) {
		return err
	}
	q := quoter{in: value, tokens: json.NewDecoder(bytes.NewReader(value))}
	q.tokens.UseNumber()
	if q.value(nil, dst.ProtoReflect().Descriptor()); q.copied == 0 {
		return err
	}
	return s.decodeJSON(append(q.out, value[q.copied:]...), dst)
}

// quoter puts quotes around the numbers that valid JSON has for string fields, and around the integers that a
// google.protobuf.Value would round.
type quoter struct {
	tokens  *json.Decoder
	in, out []byte
	copied  int // bytes of in
}

// value reads the value of fd, whose message type is md. Either is nil if unknown.
func (q *quoter) value(fd protoreflect.FieldDescriptor, md protoreflect.MessageDescriptor) {
	token, _ := q.tokens.Token()
	switch token := token.(type) {
	case json.Number:
		if fd != nil && fd.Kind() == protoreflect.StringKind || isUntyped(md) && wouldRound(token) {
			end := int(q.tokens.InputOffset())
			q.out, q.copied = fmt.Appendf(q.out, `%s"%s"`, q.in[q.copied:end-len(token)], token), end
		}
	case json.Delim:
		for q.tokens.More() {
			if token == '[' {
				q.value(fd, md)
			} else if member := q.member(md); member != nil {
				q.value(member, member.Message())
			} else if isUntyped(md) {
				q.value(nil, md)
			} else {
				q.value(nil, nil)
			}
		}
		_, _ = q.tokens.Token()
	}
}

// member reads a name, and returns its field in md or nil.
func (q *quoter) member(md protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	token, _ := q.tokens.Token()
	name, _ := token.(string)
	switch {
	case md == nil || isWellKnown(md):
		return nil
	case md.IsMapEntry():
		return md.Fields().ByName("value")
	case md.Fields().ByJSONName(name) != nil:
		return md.Fields().ByJSONName(name)
	}
	return md.Fields().ByTextName(name)
}

func isWellKnown(md protoreflect.MessageDescriptor) bool {
	return md.ParentFile().Package() == "google.protobuf"
}

// encodePlain encodes CODEC_JSON, or CODEC_JSON_VALUE if field is not nil. Names are sorted.
func (s *codecs) encodePlain(m proto.Message, field protoreflect.FieldDescriptor) ([]byte, error) {
	p := plainer{err: proto.CheckInitialized(m)}
	object := p.message(m.ProtoReflect())
	for _, path := range s.filled {
		parent := object
		for _, fd := range path[:len(path)-1] {
			parent, _ = parent[fd.JSONName()].(map[string]any)
		}
		delete(parent, path[len(path)-1].JSONName())
	}
	if p.err != nil {
		return nil, p.err
	}
	var value any = object
	if field != nil {
		value = object[field.JSONName()]
	}
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	err := e.Encode(value)
	return bytes.TrimSuffix(out.Bytes(), []byte("\n")), err
}

// plainer converts messages to values for encoding/json. The result is invalid if err is set.
type plainer struct{ err error }

func (p *plainer) message(m protoreflect.Message) map[string]any {
	object := map[string]any{}
	for fd, v := range m.Range {
		object[fd.JSONName()] = p.field(fd, v)
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if fd := fields.Get(i); !fd.HasPresence() && !m.Has(fd) {
			object[fd.JSONName()] = p.field(fd, m.Get(fd))
		}
	}
	return object
}

func (p *plainer) field(fd protoreflect.FieldDescriptor, v protoreflect.Value) any {
	switch {
	case fd.IsMap():
		object := map[string]any{}
		for k, v := range v.Map().Range {
			object[p.text(k.String())] = p.single(fd.MapValue(), v)
		}
		return object
	case fd.IsList():
		list := make([]any, v.List().Len())
		for i := range list {
			list[i] = p.single(fd, v.List().Get(i))
		}
		return list
	}
	return p.single(fd, v)
}

func (p *plainer) single(fd protoreflect.FieldDescriptor, v protoreflect.Value) any {
	switch x := v.Interface().(type) {
	case string:
		return p.text(x)
	case []byte:
		return append([]byte{}, x...) // nil would be null
	case float32, float64:
		switch f := v.Float(); {
		case math.IsNaN(f):
			return "NaN"
		case math.IsInf(f, 1):
			return "Infinity"
		case math.IsInf(f, -1):
			return "-Infinity"
		}
	case protoreflect.EnumNumber:
		if fd.Enum().FullName() == "google.protobuf.NullValue" {
			return nil
		}
		if named := fd.Enum().Values().ByNumber(x); named != nil {
			return named.Name()
		}
	case protoreflect.Message:
		md := x.Descriptor()
		if !isWellKnown(md) {
			return p.message(x)
		}
		if slices.Contains([]protoreflect.Name{"Int64Value", "UInt64Value"}, md.Name()) {
			return x.Get(md.Fields().Get(0)).Interface()
		}
		text, err := protojson.Marshal(x.Interface())
		if err != nil {
			p.err = err
		}
		return json.RawMessage(text)
	}
	return v.Interface()
}

func (p *plainer) text(s string) string {
	if !utf8.ValidString(s) {
		p.err = errNotUTF8
	}
	return s
}
