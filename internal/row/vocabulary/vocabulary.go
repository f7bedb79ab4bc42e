// Package vocabulary lists the fields and enum values that a stream's schema knows, and finds the others in a record.
package vocabulary

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const anyType = "google.protobuf.Any"

// Word is a field of a message, a value of an enum, or the type in an Any.
type Word struct {
	// Of is the message or the enum.
	Of protoreflect.FullName `json:"of"`
	// Name is what a record calls the word. In a binary record that is a number, except for a type.
	Name string `json:"name"`
	// Wire is the field's wire type in the record, if the schema has that field with a type that does not read it.
	Wire string `json:"wire,omitempty"`
}

// wireNames has the values of Word.Wire. Stores keep these texts.
var wireNames = [...]string{
	protowire.VarintType:     "varint",
	protowire.Fixed64Type:    "fixed64",
	protowire.BytesType:      "bytes",
	protowire.StartGroupType: "group",
	protowire.Fixed32Type:    "fixed32",
}

func (w Word) String() string { return fmt.Sprintf("%q of %s", w.Name, w.Of) }

// Vocabulary holds the words of one schema. It is immutable.
type Vocabulary struct {
	json     bool
	root     *message
	messages map[protoreflect.FullName]*message
	enums    map[protoreflect.FullName]protoreflect.EnumDescriptor
	meanings map[string]string
}

// message has what the scan of a record needs of a descriptor.
type message struct {
	desc   protoreflect.MessageDescriptor
	fields []field // in the order of their numbers
	oneofs uint64  // a bit for each
	isAny  bool
}

type field struct {
	number  protoreflect.FieldNumber
	oneof   uint64 // its bit, or 0
	wire    protowire.Type
	list    bool
	message *message
	enum    protoreflect.EnumDescriptor
}

// reads reports whether protobuf decodes a value of this wire type into the field. It skips any other, without an error.
// A list of numbers reads both its packed and its unpacked form.
func (f *field) reads(typ protowire.Type) bool {
	return typ == f.wire || typ == protowire.BytesType && f.list && f.wire != protowire.StartGroupType
}

// wireTypeOf returns the wire type of a single value.
func wireTypeOf(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.GroupKind:
		return protowire.StartGroupType
	case protoreflect.DoubleKind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return protowire.Fixed64Type
	case protoreflect.FloatKind, protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind:
		return protowire.Fixed32Type
	}
	return protowire.VarintType
}

// Of returns the vocabulary of a stream whose records are md, as JSON or binary.
func Of(md protoreflect.MessageDescriptor, json bool) *Vocabulary {
	v := &Vocabulary{
		json:     json,
		messages: map[protoreflect.FullName]*message{},
		enums:    map[protoreflect.FullName]protoreflect.EnumDescriptor{},
		meanings: map[string]string{"the codec": "binary"},
	}
	if json {
		v.meanings["the codec"] = "JSON"
	}
	v.root = v.addMessage(md)
	return v
}

func (v *Vocabulary) addMessage(md protoreflect.MessageDescriptor) *message {
	if m := v.messages[md.FullName()]; m != nil {
		return m
	}
	m := &message{desc: md, isAny: md.FullName() == anyType}
	v.messages[md.FullName()] = m
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		f := field{number: fd.Number(), wire: wireTypeOf(fd.Kind()), list: fd.IsList(), enum: fd.Enum()}
		if o := fd.ContainingOneof(); o != nil && !o.IsSynthetic() {
			f.oneof = 1 << o.Index()
		}
		if fd.Message() != nil {
			f.message = v.addMessage(fd.Message())
		}
		if f.enum != nil {
			v.addEnum(f.enum)
		}
		m.fields = append(m.fields, f)
		m.oneofs |= f.oneof
		v.addWord(md, fmt.Sprint(fd.Cardinality(), " ", fd.Kind()), int(fd.Number()), fd.JSONName(), fd.TextName())
	}
	slices.SortFunc(m.fields, func(a, b field) int { return cmp.Compare(a.number, b.number) })
	return m
}

func (v *Vocabulary) addEnum(ed protoreflect.EnumDescriptor) {
	v.enums[ed.FullName()] = ed
	for i := range ed.Values().Len() {
		value := ed.Values().Get(i)
		v.addWord(ed, "value", int(value.Number()), string(value.Name()))
	}
}

func (v *Vocabulary) addWord(of protoreflect.Descriptor, meaning string, number int, jsonNames ...string) {
	names := jsonNames
	if !v.json {
		names = []string{strconv.Itoa(number)}
	}
	for _, name := range names {
		v.meanings[Word{Of: of.FullName(), Name: name}.String()] = meaning
	}
}

// field returns the field with a number, or nil.
func (m *message) field(number protoreflect.FieldNumber) *field {
	if i := int(number) - 1; i < len(m.fields) && m.fields[i].number == number {
		return &m.fields[i]
	}
	i, ok := slices.BinarySearchFunc(m.fields, number, func(f field, n protoreflect.FieldNumber) int { return cmp.Compare(f.number, n) })
	if !ok {
		return nil
	}
	return &m.fields[i]
}

// Meanings returns the codec, and the type of each word. Stores keep these texts. The caller must not change the map.
func (v *Vocabulary) Meanings() map[string]string { return v.meanings }

// RecordField returns the word for a field of the record's own message.
func (v *Vocabulary) RecordField(name string) Word {
	return Word{Of: v.root.desc.FullName(), Name: name}
}

// Lacks reports whether the schema is certain to lack w. It is not if w's message or enum has been renamed.
func (v *Vocabulary) Lacks(w Word) bool {
	if v.TypeChange(w) != "" {
		return true
	}
	if w.Of == anyType && w.Wire == "" {
		_, err := protoregistry.GlobalTypes.FindMessageByURL(w.Name)
		return err != nil
	}
	return v.meanings[w.String()] == "" && (v.messages[w.Of] != nil || v.enums[w.Of] != nil)
}

// TypeChanged is a part of each text that TypeChange returns.
const TypeChanged = "has changed its type"

// TypeChange describes w if the schema has that field, but does not read its wire type. Otherwise it returns "".
// The text quotes nothing of a record.
func (v *Vocabulary) TypeChange(w Word) string {
	m := v.messages[w.Of]
	if w.Wire == "" || m == nil {
		return ""
	}
	number, err := strconv.ParseInt(w.Name, 10, 32)
	if err != nil || number < 1 {
		return ""
	}
	f := m.field(protoreflect.FieldNumber(number))
	if f == nil || f.reads(protowire.Type(slices.Index(wireNames[:], w.Wire))) {
		return ""
	}
	fd := m.desc.Fields().ByNumber(f.number)
	kind := fd.Kind().String()
	if fd.IsMap() {
		kind = "map"
	} else if fd.IsList() {
		kind = "repeated " + kind
	}
	return fmt.Sprintf("field %s %s: the schema has %s, and the record has the wire type %s", fd.FullName(), TypeChanged, kind, w.Wire)
}

// Reserves reports whether the schema declares w as reserved, and so ignores it on purpose.
func (v *Vocabulary) Reserves(w Word) bool {
	number, err := strconv.ParseInt(w.Name, 10, 32)
	if m := v.messages[w.Of]; m != nil {
		return err == nil && m.desc.ReservedRanges().Has(protoreflect.FieldNumber(number)) || hasName(m.desc.ReservedNames(), w.Name)
	}
	if e := v.enums[w.Of]; e != nil {
		return err == nil && e.ReservedRanges().Has(protoreflect.EnumNumber(number)) || hasName(e.ReservedNames(), w.Name)
	}
	return false
}

// hasName ignores case and underscores, so that paid_in matches its JSON name paidIn.
func hasName(names protoreflect.Names, name string) bool {
	for i := range names.Len() {
		if strings.EqualFold(strings.ReplaceAll(string(names.Get(i)), "_", ""), strings.ReplaceAll(name, "_", "")) {
			return true
		}
	}
	return false
}
