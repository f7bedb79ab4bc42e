package wire

import (
	"cmp"
	"encoding/binary"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
	"unsafe"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Codec decodes and encodes one message type with the same results as package proto. It is immutable.
//
// It handles plain fields itself: numbers, enums, bools, strings and bytes without presence, in a struct of
// protoc-gen-go's open API. Package proto decodes a value from its first other field on, encodes a message in which another
// field is set, and reports every error. It also handles the whole type if that has a required field, or a field without
// presence whose number is above maxPlainNumber.
type Codec struct {
	message protoreflect.MessageType
	zero    proto.Message // a nil pointer to a generated struct; nil for other types
	goType  reflect.Type  // that struct
	plain   []plainField  // in the order of their numbers
	byTag   []plainField  // the same by their tags; the gaps have no kind
	others  []uintptr     // offsets of the struct's other fields, whose first word is nil unless they are set
}

type plainField struct {
	offset uintptr
	tag    uint16
	kind   plainKind
}

type plainKind uint8

const (
	plainBool plainKind = iota + 1
	plainInt32
	plainUint32
	plainSint32
	plainInt64
	plainSint64
	plainFixed32
	plainFixed64
	plainString
	plainBytes
)

// maxPlainNumber bounds the size of Codec.byTag.
const maxPlainNumber = 63

// NewCodec returns the codec of a message type.
func NewCodec(mt protoreflect.MessageType) *Codec {
	c, zero := &Codec{message: mt}, mt.Zero().Interface()
	if v := reflect.ValueOf(zero); v.Kind() != reflect.Pointer || !v.IsNil() || v.Type().Elem().Kind() != reflect.Struct {
		return c
	}
	c.zero, c.goType = zero, reflect.TypeOf(zero).Elem()
	if mt.Descriptor().RequiredNumbers().Len() > 0 {
		return c
	}
	var plain []plainField
	for sf := range c.goType.Fields() {
		if f := plainFieldOf(sf, mt.Descriptor().Fields()); f.kind != 0 {
			plain = append(plain, f)
		} else if slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface}, sf.Type.Kind()) {
			c.others = append(c.others, sf.Offset)
		} else if sf.Name != "state" && sf.Name != "sizeCache" {
			return c // such as the presence bits of the opaque API, or a scalar with a high number
		}
	}
	c.plain = slices.SortedFunc(slices.Values(plain), func(a, b plainField) int { return cmp.Compare(a.tag, b.tag) })
	for _, f := range c.plain {
		c.byTag = append(append(c.byTag, make([]plainField, int(f.tag)-len(c.byTag))...), f)
	}
	return c
}

// plainFieldOf describes a field of a generated struct. The result has no kind unless the field is plain.
func plainFieldOf(sf reflect.StructField, fields protoreflect.FieldDescriptors) plainField {
	_, tag, _ := strings.Cut(sf.Tag.Get("protobuf"), ",")
	tag, _, _ = strings.Cut(tag, ",")
	number, _ := strconv.Atoi(tag)
	fd := fields.ByNumber(protoreflect.FieldNumber(number))
	if fd == nil || number > maxPlainNumber || !sf.IsExported() || fd.HasPresence() || fd.Cardinality() == protoreflect.Repeated {
		return plainField{}
	}
	kind, typ := plainKind(0), protowire.VarintType
	switch fd.Kind() {
	case protoreflect.BoolKind:
		kind = plainBool
	case protoreflect.Int32Kind, protoreflect.EnumKind:
		kind = plainInt32
	case protoreflect.Uint32Kind:
		kind = plainUint32
	case protoreflect.Sint32Kind:
		kind = plainSint32
	case protoreflect.Int64Kind, protoreflect.Uint64Kind:
		kind = plainInt64
	case protoreflect.Sint64Kind:
		kind = plainSint64
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		kind, typ = plainFixed32, protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		kind, typ = plainFixed64, protowire.Fixed64Type
	case protoreflect.StringKind:
		kind, typ = plainString, protowire.BytesType
	case protoreflect.BytesKind:
		kind, typ = plainBytes, protowire.BytesType
	}
	return plainField{offset: sf.Offset, tag: uint16(protowire.EncodeTag(fd.Number(), typ)), kind: kind}
}

// iface is the layout of an interface value.
type iface struct{ methods, data unsafe.Pointer }

// structOf returns the address of m's struct, or nil if m is nil, of another type, or has no plain fields.
func (c *Codec) structOf(m proto.Message) unsafe.Pointer {
	if i := (*iface)(unsafe.Pointer(&m)); len(c.plain) > 0 && i.methods == (*iface)(unsafe.Pointer(&c.zero)).methods {
		return i.data
	}
	return nil
}

// New returns an empty message.
func (c *Codec) New() proto.Message {
	if c.zero == nil {
		return c.message.New().Interface()
	}
	m := c.zero
	(*iface)(unsafe.Pointer(&m)).data = reflect.New(c.goType).UnsafePointer()
	return m
}

// Merge decodes b into m, as proto.UnmarshalOptions{Merge: true} does. It does not retain b.
func (c *Codec) Merge(b []byte, m proto.Message) error {
	if p := c.structOf(m); p != nil {
		if b = c.mergePlain(b, p); len(b) == 0 {
			return nil
		}
	}
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(b, m)
}

// mergePlain decodes the valid plain fields that b begins with into the struct at p, and returns the rest.
func (c *Codec) mergePlain(b []byte, p unsafe.Pointer) []byte {
	var shared []byte // a copy of several neighboring strings and bytes
	var sharedAt int  // where it begins, counted from the end of b
	for len(b) > 0 {
		tag, n := uvarint(b, 0)
		if n < 0 || tag >= uint64(len(c.byTag)) {
			break
		}
		f, rest := c.byTag[tag], b[n:]
		at := unsafe.Add(p, f.offset)
		switch {
		case f.kind == plainFixed32 && len(rest) >= 4:
			*(*uint32)(at), b = binary.LittleEndian.Uint32(rest), rest[4:]
			continue
		case f.kind == plainFixed64 && len(rest) >= 8:
			*(*uint64)(at), b = binary.LittleEndian.Uint64(rest), rest[8:]
			continue
		}
		v, n := uvarint(rest, 0)
		if n < 0 {
			break
		}
		rest = rest[n:]
		switch f.kind {
		case plainBool:
			*(*bool)(at) = v != 0
		case plainInt32, plainUint32:
			*(*uint32)(at) = uint32(v)
		case plainSint32:
			*(*int32)(at) = int32(protowire.DecodeZigZag(uint64(uint32(v))))
		case plainInt64:
			*(*uint64)(at) = v
		case plainSint64:
			*(*int64)(at) = protowire.DecodeZigZag(v)
		case plainString, plainBytes:
			if v > uint64(len(rest)) || f.kind == plainString && !validUTF8(rest[:v]) {
				return b
			}
			var text []byte
			if v > 0 {
				if len(rest) <= sharedAt-len(shared) || shared == nil {
					shared, sharedAt = slices.Clone(rest[:c.sharedSize(rest, int(v))]), len(rest)
				}
				text = shared[sharedAt-len(rest):][:v:v]
			}
			rest = rest[v:]
			if f.kind == plainString {
				*(*string)(at) = unsafe.String(unsafe.SliceData(text), len(text))
			} else {
				*(*[]byte)(at) = text
			}
		default:
			return b
		}
		b = rest
	}
	return b
}

// maxShared limits an allocation that several fields share. A caller who keeps one of them keeps all of it alive.
const maxShared = 256

// sharedSize extends the string of size bytes that b begins with to the end of the last one that can share its allocation.
func (c *Codec) sharedSize(b []byte, size int) int {
	b = b[:min(len(b), max(size, maxShared))]
	for at := size; at < len(b); {
		tag, value := uvarint(b, at)
		if value < 0 || tag >= uint64(len(c.byTag)) || c.byTag[tag].kind == 0 {
			break
		}
		typ := protowire.Type(tag & 7)
		n := protowire.ConsumeFieldValue(0, typ, b[value:])
		if n < 0 {
			break
		}
		at = value + n
		if typ == protowire.BytesType {
			size = at
		}
	}
	return size
}

// Append appends m as proto.MarshalOptions{Deterministic: true} does.
func (c *Codec) Append(dst []byte, m proto.Message) ([]byte, error) {
	if p := c.structOf(m); p != nil {
		if out, ok := c.appendPlain(dst, p); ok {
			return out, nil
		}
	}
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, m)
}

// appendPlain appends the struct at p, and reports whether it has only valid plain fields.
func (c *Codec) appendPlain(dst []byte, p unsafe.Pointer) ([]byte, bool) {
	for _, offset := range c.others {
		if *(*unsafe.Pointer)(unsafe.Add(p, offset)) != nil {
			return nil, false
		}
	}
	for _, f := range c.plain {
		var v uint64
		var text string
		at := unsafe.Add(p, f.offset)
		switch f.kind {
		case plainBool:
			v = protowire.EncodeBool(*(*bool)(at))
		case plainInt32:
			v = uint64(*(*int32)(at))
		case plainUint32, plainFixed32:
			v = uint64(*(*uint32)(at))
		case plainSint32:
			v = protowire.EncodeZigZag(int64(*(*int32)(at)))
		case plainInt64, plainFixed64:
			v = *(*uint64)(at)
		case plainSint64:
			v = protowire.EncodeZigZag(*(*int64)(at))
		default: // a slice begins like a string
			if text = *(*string)(at); f.kind == plainString && !utf8.ValidString(text) {
				return nil, false
			}
			v = uint64(len(text))
		}
		if v == 0 {
			continue
		}
		dst = binary.AppendUvarint(dst, uint64(f.tag))
		switch f.kind {
		case plainFixed32:
			dst = binary.LittleEndian.AppendUint32(dst, uint32(v))
		case plainFixed64:
			dst = binary.LittleEndian.AppendUint64(dst, v)
		case plainString, plainBytes:
			dst = append(binary.AppendUvarint(dst, v), text...)
		default:
			dst = binary.AppendUvarint(dst, v)
		}
	}
	return dst, true
}
