package rowcodec

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/typedfold/fold/internal/row/secret"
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
	return s.decodeJSON(value, true, dst)
}

// decodeJSON decodes ProtoJSON, or with plain set, CODEC_JSON. It skips unknown members, since a newer writer may have
// added them. They may as well be the old names of renamed fields, so the first one is logged.
func (s *codecs) decodeJSON(value []byte, plain bool, dst proto.Message) error {
	// DiscardUnknown would drop unknown enum names too.
	first := protojson.UnmarshalOptions{DiscardUnknown: s.noEnums && (s.unknownLog == nil || s.unknownLog.Load() == nil)}
	err := first.Unmarshal(value, dst)
	if err == nil && !(plain && s.untyped && hasLongDigits(value)) {
		return nil
	}
	lenient := protojson.UnmarshalOptions{DiscardUnknown: true}
	a := newAdapter(value, plain)
	a.value(nil, dst.ProtoReflect().Descriptor(), s.filled)
	if a.err != nil {
		return cmp.Or(lenient.Unmarshal(value, dst), fmt.Errorf("invalid JSON: %w", a.err))
	}
	if a.out != nil {
		value = append(a.out, value[a.copied:]...)
	}
	err = lenient.Unmarshal(value, dst)
	if err != nil && a.unlinked {
		return fmt.Errorf("%w; to read an Any from JSON, the program must import the Go package of its type", err)
	}
	if err != nil || a.unknown == nil || s.unknownLog == nil {
		return err
	}
	if log := s.unknownLog.Swap(nil); log != nil {
		log.Warn("fold: JSON values have names that are not in the schema", "first", Clip(*a.unknown, 200),
			"hint", "harmless if a writer has a newer schema; if a field was renamed, set its json_name to the old name")
	}
	return nil
}

// adapter rewrites JSON so that protojson reads it as a table does. It hides the members that the key fills, and numbers
// unknown enum names. In plain JSON it also quotes numbers for string fields, and integers that a Value would round.
type adapter struct {
	tokens  *jsontext.Decoder
	in, out []byte
	copied  int // bytes of in
	// unlinked is true if the program lacks the type of an Any.
	unlinked bool
	plain    bool
	unknown  *string // the first name that the schema lacks
	err      error
}

func newAdapter(text []byte, plain bool) *adapter {
	return &adapter{tokens: newDecoder(text), in: text, plain: plain}
}

// read returns the text of the next name or value.
func (a *adapter) read() []byte {
	text, err := a.tokens.ReadValue()
	a.err = cmp.Or(a.err, err)
	return text
}

// replace replaces the text that was read last.
func (a *adapter) replace(text []byte, with string) {
	end := int(a.tokens.InputOffset())
	a.out, a.copied = append(append(a.out, a.in[a.copied:end-len(text)]...), with...), end
}

// children reads an object or array, and calls f to read each member or element.
func (a *adapter) children(f func()) {
	_, err := a.tokens.ReadToken()
	for a.err = cmp.Or(a.err, err); a.err == nil && a.tokens.PeekKind() != '}' && a.tokens.PeekKind() != ']'; {
		f()
	}
	_, err = a.tokens.ReadToken()
	a.err = cmp.Or(a.err, err)
}

// value adapts the value of fd, whose message type is md. Either may be nil.
func (a *adapter) value(fd protoreflect.FieldDescriptor, md protoreflect.MessageDescriptor, filled fieldPaths) {
	switch kind := a.tokens.PeekKind(); {
	case kind == '[':
		a.children(func() { a.value(fd, md, nil) })
	case kind == '{' && isUntyped(md):
		a.children(func() { a.read(); a.value(nil, md, nil) })
	case kind == '{' && md != nil && md.FullName() == anyName:
		a.packed()
	case kind == '{' && md != nil:
		a.children(func() { a.member(a.read(), md, filled) })
	case kind == '0' && a.plain:
		if text := a.read(); isText(fd, md) || isUntyped(md) && wouldRound(string(text)) {
			a.replace(text, `"`+string(text)+`"`)
		}
	case kind == '"' && fd != nil && fd.Enum() != nil:
		text := a.read()
		if name := unquote(text); fd.Enum().Values().ByName(protoreflect.Name(name)) == nil {
			a.unknown = cmp.Or(a.unknown, new(name))
			a.replace(text, strconv.Itoa(int(numberOfUnknown(fd.Enum(), name))))
		}
	default:
		a.read()
	}
}

func isText(fd protoreflect.FieldDescriptor, md protoreflect.MessageDescriptor) bool {
	return fd != nil && fd.Kind() == protoreflect.StringKind || md != nil && md.FullName() == "google.protobuf.StringValue"
}

// member adapts a member of a message or map, whose name was just read.
func (a *adapter) member(quotedName []byte, md protoreflect.MessageDescriptor, filled fieldPaths) {
	var fd protoreflect.FieldDescriptor
	if md.IsMapEntry() {
		fd = md.Fields().ByName("value")
	} else {
		fd = fieldNamed(md, unquote(quotedName))
	}
	switch below, isFilled := filled.below(fd); {
	case isFilled:
		a.replace(quotedName, `"[]"`) // no field or extension has this name
	case fd != nil:
		earlier := a.unknown
		a.value(fd, fd.Message(), below)
		if a.unknown != earlier && secret.Marked(fd) {
			a.unknown = new(fd.TextName() + "." + secret.Placeholder)
		}
		return
	case a.unknown == nil:
		a.unknown = new(unquote(quotedName))
	}
	a.read()
}

// packed adapts an Any.
func (a *adapter) packed() {
	var md protoreflect.MessageDescriptor
	rest := a.in[a.tokens.InputOffset():]
	ahead := newAdapter(rest[bytes.IndexByte(rest, '{'):], false)
	ahead.children(func() {
		if name, url := unquote(ahead.read()), ahead.read(); name == typeMember {
			if mt, err := protoregistry.GlobalTypes.FindMessageByURL(unquote(url)); err == nil {
				md = mt.Descriptor()
			}
			a.unlinked = a.unlinked || md == nil
			ahead.err = io.EOF // stop here
		}
	})
	a.children(func() {
		switch text := a.read(); {
		case md == nil || unquote(text) == typeMember:
			a.read()
		case hasOwnForm(md):
			a.value(nil, md, nil)
		default:
			a.member(text, md, nil)
		}
	})
}

// fieldNamed returns the field that protojson reads a member into, or nil.
func fieldNamed(md protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	if strings.HasPrefix(name, "[") && strings.HasSuffix(name, "]") {
		if xt, err := protoregistry.GlobalTypes.FindExtensionByName(protoreflect.FullName(name[1 : len(name)-1])); err == nil {
			return xt.TypeDescriptor()
		}
		return nil
	}
	if fd := md.Fields().ByJSONName(name); fd != nil {
		return fd
	}
	return md.Fields().ByTextName(name)
}

// fieldPaths lead from a message to fields in it.
type fieldPaths [][]protoreflect.FieldDescriptor

// below returns the rest of the paths that begin with fd, and whether one of them ends there.
func (ps fieldPaths) below(fd protoreflect.FieldDescriptor) (rest fieldPaths, ends bool) {
	for _, path := range ps {
		if fd == nil || path[0].Number() != fd.Number() {
			continue
		} else if len(path) == 1 {
			return nil, true
		}
		rest = append(rest, path[1:])
	}
	return rest, false
}
