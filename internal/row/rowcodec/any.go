package rowcodec

import (
	"bytes"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/typedfold/fold/runtime/kv"
)

// maxAnyDepth is how many Anys inside each other are unpacked. Each level copies all the bytes below it.
const maxAnyDepth = 16

// The fields of google.protobuf.Any.
const (
	anyTypeURL = 1
	anyValue   = 2
)

// AnyMode says what becomes of the unknown binary fields inside a stored Any when its row is replaced.
type AnyMode uint8

const (
	// WholeAnys takes each wanted Any as the whole value. Its bytes can hold any field, so one that they lack is unset.
	WholeAnys AnyMode = iota
	// MergeAnys keeps those fields. It is for rows that were read from text, which can't name them.
	MergeAnys
)

var marshalStable = proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal

// Equal reports whether two rows are equal. It compares the content of an Any as a message if the program has its type.
func (c *Table) Equal(a, b proto.Message) bool {
	if proto.Equal(a, b) {
		return true
	}

	return c.codecs.hasAny && proto.Equal(c.Normalized(a), c.Normalized(b))
}

// EqualValues reports whether two values decode to equal messages.
func (c *Table) EqualValues(a, b *kv.Update) bool {
	x, errX := c.DecodeNew(a.Value, a.ContentType)
	y, errY := c.DecodeNew(b.Value, b.ContentType)
	return errX == nil && errY == nil && c.Equal(x, y)
}

// Reordered reports whether two values are equal rows that may differ in the order of a map or of unknown fields. It
// decodes them only if they consist of the same bytes.
func (c *Table) Reordered(a, b *kv.Update) bool {
	return isPermutation(a.Value, b.Value) && c.EqualValues(a, b)
}

func isPermutation(a, b []byte) bool {
	if len(a) != len(b) {
		return false
	}

	var surplus [256]int32
	for i := range a {
		surplus[a[i]]++
		surplus[b[i]]--
	}

	return surplus == [256]int32{}
}

// Normalized returns m, or a copy in which the bytes of each Any of a known type depend only on the message in it.
func (c *Table) Normalized(m proto.Message) proto.Message {
	if !c.codecs.hasAny {
		return m
	}

	m = proto.Clone(m)
	normalize(m.ProtoReflect(), proto.UnmarshalOptions{}, 0)
	return m
}

// normalize decodes each Any in m with opts, and encodes it again deterministically. m is inside depth Anys.
func normalize(m protoreflect.Message, opts proto.UnmarshalOptions, depth int) {
	if content, ok := contentOf(m, opts, depth); ok {
		normalize(content, opts, depth+1)
		if value, err := marshalStable(content.Interface()); err == nil {
			setAnyValue(m, value)
		}
		return
	}

	for fd, v := range m.Range {
		switch {
		case fd.Message() == nil, fd.IsMap() && fd.MapValue().Message() == nil:
		case fd.IsMap():
			for _, element := range v.Map().Range {
				normalize(element.Message(), opts, depth)
			}
		case fd.IsList():
			for i := range v.List().Len() {
				normalize(v.List().Get(i).Message(), opts, depth)
			}
		default:
			normalize(v.Message(), opts, depth)
		}
	}
}

// contentOf returns a copy of the message in m. It returns false if m is not an Any, is inside too many others, or
// holds something that this program can't decode.
func contentOf(m protoreflect.Message, opts proto.UnmarshalOptions, depth int) (protoreflect.Message, bool) {
	if !isAny(m.Descriptor()) || depth >= maxAnyDepth {
		return nil, false
	}

	mt, err := protoregistry.GlobalTypes.FindMessageByURL(anyField(m, anyTypeURL).String())
	if err != nil {
		return nil, false
	}

	content := mt.New()
	opts.AllowPartial = true
	return content, opts.Unmarshal(anyField(m, anyValue).Bytes(), content.Interface()) == nil
}

func isAny(md protoreflect.MessageDescriptor) bool { return md.FullName() == anyName }

func anyField(m protoreflect.Message, number protoreflect.FieldNumber) protoreflect.Value {
	return m.Get(m.Descriptor().Fields().ByNumber(number))
}

func setAnyValue(m protoreflect.Message, value []byte) {
	m.Set(m.Descriptor().Fields().ByNumber(anyValue), protoreflect.ValueOfBytes(value))
}

// assignAny assigns the content of one Any to that of another. dst keeps its bytes if its content does not change.
// It returns false, and does nothing, unless Anys are merged and both are Anys with the same known type.
func (a assigner) assignAny(dst, src protoreflect.Message) (done bool, err error) {
	if a.anys == WholeAnys {
		return false, nil
	}

	var opts proto.UnmarshalOptions
	to, ok := contentOf(dst, opts, a.depth)
	if !ok || !anyField(dst, anyTypeURL).Equal(anyField(src, anyTypeURL)) {
		return false, nil
	}
	from, ok := contentOf(src, opts, a.depth)
	if !ok {
		return false, nil
	}

	before, err := marshalStable(to.Interface())
	if err != nil {
		return true, err
	}
	inner := assigner{anys: a.anys, depth: a.depth + 1}
	if err := inner.assign(to, from); err != nil {
		return true, err
	}
	after, err := marshalStable(to.Interface())
	if err != nil || bytes.Equal(before, after) {
		return true, err
	}

	moveUnknownFirst(after, to.Descriptor())
	setAnyValue(dst, after)
	return true, nil
}
