package rowcodec

import (
	"hash/maphash"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const (
	anyName    = "google.protobuf.Any"
	nullName   = "google.protobuf.NullValue"
	valueName  = "google.protobuf.Value"
	typeMember = "@type"
)

// hasOwnForm reports whether the JSON of a message is something other than an object of its fields.
func hasOwnForm(md protoreflect.MessageDescriptor) bool {
	name := md.Name()
	return md.FullName().Parent() == "google.protobuf" &&
		(isUntyped(md) || isWrapper(md) || name == "Any" || name == "Timestamp" || name == "Duration" || name == "FieldMask")
}

func isWrapper(md protoreflect.MessageDescriptor) bool {
	return md.ParentFile().Path() == "google/protobuf/wrappers.proto"
}

// item is a part of a message that has a JSON value: a message, a field, or an element of one.
type item struct {
	fd     protoreflect.FieldDescriptor // nil for a message that is in no field
	v      protoreflect.Value
	filled fieldPaths
}

// message returns the item's message, or nil.
func (it item) message() protoreflect.Message {
	m, _ := it.v.Interface().(protoreflect.Message)
	return m
}

// unwrapped returns the field that a wrapper, Value, Struct or ListValue is in JSON. It returns any other item as it is.
func (it item) unwrapped() item {
	for m := it.message(); m != nil && (isUntyped(m.Descriptor()) || isWrapper(m.Descriptor())); m = it.message() {
		md := m.Descriptor()
		fd := md.Fields().Get(0)
		if md.FullName() == valueName {
			if fd = m.WhichOneof(md.Oneofs().Get(0)); fd == nil {
				break
			}
		}
		it = item{fd: fd, v: m.Get(fd)}
	}
	return it
}

// kind returns the first byte of an unwrapped item's JSON if that has parts, and otherwise 0.
func (it item) kind() byte {
	switch v := it.v.Interface().(type) {
	case protoreflect.List:
		return '['
	case protoreflect.Map:
		return '{'
	case protoreflect.Message:
		if md := v.Descriptor(); !hasOwnForm(md) || md.FullName() == anyName {
			return '{'
		}
	}
	return 0
}

// slot is a place for a member in an object.
type slot struct {
	item
	name string
	set  bool // false for a field without presence that has its zero value
}

// object is a map or a message as JSON has it.
type object struct {
	slots []slot                         // sorted by name; none for an unset field with presence
	md    protoreflect.MessageDescriptor // nil for a map; of the content for an Any
	boxed bool                           // an Any whose content is in the member "value"
}

// object returns the slots of an item of kind '{'.
func (it item) object() (o object, err error) {
	switch m := it.message(); {
	case m == nil:
		for k, v := range it.v.Map().Range {
			o.slots = append(o.slots, slot{item{fd: it.fd.MapValue(), v: v}, k.String(), true})
		}
	case m.Descriptor().FullName() == anyName:
		o, err = unpack(m)
	default:
		o = object{slots: fieldSlots(m, it.filled), md: m.Descriptor()}
	}
	slices.SortFunc(o.slots, func(a, b slot) int { return strings.Compare(a.name, b.name) })
	return o, err
}

func fieldSlots(m protoreflect.Message, filled fieldPaths) (slots []slot) {
	add := func(fd protoreflect.FieldDescriptor, v protoreflect.Value, set bool) {
		if below, isFilled := filled.below(fd); !isFilled {
			slots = append(slots, slot{item{fd, v, below}, fd.JSONName(), set})
		}
	}
	for fd, v := range m.Range {
		add(fd, v, true)
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if fd := fields.Get(i); !fd.HasPresence() && !m.Has(fd) {
			add(fd, m.Get(fd), false)
		}
	}
	return slots
}

func unpack(m protoreflect.Message) (object, error) {
	url, content := m.Descriptor().Fields().ByName("type_url"), m.Get(m.Descriptor().Fields().ByName("value")).Bytes()
	if !m.Has(url) && len(content) == 0 {
		return object{md: m.Descriptor(), boxed: true}, nil
	}
	mt, err := protoregistry.GlobalTypes.FindMessageByURL(m.Get(url).String())
	if err != nil {
		return object{}, err
	}
	inner := mt.New()
	if err := (proto.UnmarshalOptions{AllowPartial: true}).Unmarshal(content, inner.Interface()); err != nil {
		return object{}, err
	}
	o := object{md: mt.Descriptor(), boxed: hasOwnForm(mt.Descriptor())}
	if o.boxed {
		o.slots = []slot{{item{v: protoreflect.ValueOfMessage(inner)}, "value", true}}
	} else {
		o.slots = fieldSlots(inner, nil)
	}
	o.slots = append(o.slots, slot{item{fd: url, v: m.Get(url)}, typeMember, true})
	return o, nil
}

func (o object) message() protoreflect.FullName {
	if o.md == nil {
		return ""
	}
	return o.md.FullName()
}

// find returns the slot with a name, or nil.
func (o object) find(name string) *slot {
	if i, ok := slices.BinarySearchFunc(o.slots, name, func(s slot, name string) int { return strings.Compare(s.name, name) }); ok {
		return &o.slots[i]
	}
	return nil
}

// mapSlot returns the name of the slot for a member of a map, in which "07" and "+7" may be the integer 7.
func mapSlot(fd protoreflect.FieldDescriptor, member string) string {
	if fd.MapKey().Kind() != protoreflect.StringKind {
		if n, err := strconv.ParseInt(member, 10, 64); err == nil {
			return strconv.FormatInt(n, 10)
		} else if n, err := strconv.ParseUint(member, 10, 64); err == nil {
			return strconv.FormatUint(n, 10)
		}
	}
	return member
}

// summer hashes values. It remembers the sums of messages, so that nesting does not multiply the work.
type summer struct {
	seed     maphash.Seed
	messages map[proto.Message]uint64
}

func (s *summer) pair(a, b uint64) uint64 { return maphash.Comparable(s.seed, [2]uint64{a, b}) }

func (s *summer) sum(v protoreflect.Value) (sum uint64) {
	switch x := v.Interface().(type) {
	case protoreflect.Message:
		if known, ok := s.messages[x.Interface()]; ok {
			return known
		}
		for fd, v := range x.Range {
			sum += s.pair(uint64(fd.Number()), s.sum(v))
		}
		s.messages[x.Interface()] = sum
	case protoreflect.List:
		for i := range x.Len() {
			sum = s.pair(sum, s.sum(x.Get(i)))
		}
	case protoreflect.Map:
		for k, v := range x.Range {
			sum += s.pair(s.sum(k.Value()), s.sum(v))
		}
	case []byte:
		return maphash.Bytes(s.seed, x)
	case float32, float64:
		if math.IsNaN(v.Float()) {
			return 0
		}
		return s.pair(0, math.Float64bits(v.Float()))
	default:
		return maphash.Comparable(s.seed, x)
	}
	return sum
}
