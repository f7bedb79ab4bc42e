package vocabulary

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Role is what an unknown word seems to be, by its place in a record.
type Role uint8

const (
	// Detail is a field beside a known event.
	Detail Role = iota
	// Choice may say which kind of event the record is. It is an enum value, the type in an Any, or a field of a message in
	// which some of the oneofs are empty.
	Choice
	// Event is a field of a record in which every oneof is empty, or that has no known field. In a nested message, both must hold.
	// A field whose wire type has changed is always an Event, since the decoder drops a value that apply relies on.
	Event
)

// Unknown is a word of a record that the schema lacks.
type Unknown struct {
	Word
	Role Role
}

// IsEvent reports whether the word counts as a kind of event. wrote is true if its record has changed a row.
func (u Unknown) IsEvent(wrote bool) bool { return u.Role == Event || u.Role == Choice && !wrote }

// Unknown returns the words of a record that the schema lacks. It does not look into extensions or the value of an Any.
// A binary record must be one that decodes.
func (v *Vocabulary) Unknown(record []byte) []Unknown {
	s := scan{Vocabulary: v}
	if !v.json {
		s.binaryMessage(v.root, record)
		return s.found
	}
	var object map[string]any
	if json.Unmarshal(record, &object) == nil {
		s.jsonMessage(v.root, object)
	}
	return s.found
}

// FirstTypeChange returns the first TypeChange of these words that is not empty, or "".
func (v *Vocabulary) FirstTypeChange(words []Unknown) string {
	for _, w := range words {
		if change := v.TypeChange(w.Word); change != "" {
			return change
		}
	}
	return ""
}

type scan struct {
	*Vocabulary
	found []Unknown
}

// fieldsSeen describes the fields that one message of a record has.
type fieldsSeen struct {
	known   bool
	oneofs  uint64
	unknown []string
}

func (s *scan) addFields(m *message, seen fieldsSeen) {
	role := Detail
	switch {
	case m.oneofs != 0 && seen.oneofs == 0 && (m == s.root || !seen.known), m == s.root && !seen.known:
		role = Event
	case seen.oneofs != m.oneofs:
		role = Choice
	}
	for _, name := range seen.unknown {
		s.found = append(s.found, Unknown{Word{Of: m.desc.FullName(), Name: name}, role})
	}
}

func (s *scan) addChoice(of protoreflect.FullName, name string) {
	if w := (Word{Of: of, Name: name}); s.Lacks(w) {
		s.found = append(s.found, Unknown{w, Choice})
	}
}

func (s *scan) binaryMessage(m *message, b []byte) {
	var seen fieldsSeen
	for len(b) > 0 {
		number, typ, tagSize := protowire.ConsumeTag(b)
		if tagSize < 0 {
			return
		}
		size := protowire.ConsumeFieldValue(number, typ, b[tagSize:])
		if size < 0 {
			return
		}
		if f := m.field(number); f != nil {
			seen.known = true
			seen.oneofs |= f.oneof
			s.binaryValue(m, f, typ, b[tagSize:][:size])
		} else if !m.desc.ExtensionRanges().Has(number) {
			seen.unknown = append(seen.unknown, strconv.Itoa(int(number)))
		}
		b = b[tagSize+size:]
	}
	s.addFields(m, seen)
}

func (s *scan) binaryValue(m *message, f *field, typ protowire.Type, value []byte) {
	const typeURL = 1
	switch typ {
	case protowire.BytesType:
		value, _ = protowire.ConsumeBytes(value)
	case protowire.StartGroupType:
		value, _ = protowire.ConsumeGroup(f.number, value)
	}
	switch {
	case !f.reads(typ):
		s.found = append(s.found, Unknown{Word{m.desc.FullName(), strconv.Itoa(int(f.number)), wireNames[typ]}, Event})
	case f.message != nil:
		s.binaryMessage(f.message, value)
	case m.isAny && f.number == typeURL:
		s.addChoice(anyType, string(value))
	case f.enum != nil:
		for number, size := protowire.ConsumeVarint(value); size > 0; number, size = protowire.ConsumeVarint(value) {
			if f.enum.Values().ByNumber(protoreflect.EnumNumber(number)) == nil {
				s.addChoice(f.enum.FullName(), strconv.Itoa(int(int32(number))))
			}
			value = value[size:]
		}
	}
}

func (s *scan) jsonMessage(m *message, object map[string]any) {
	if url, ok := object["@type"].(string); ok && m.isAny {
		s.addChoice(anyType, url)
	}
	if m.desc.FullName().Parent() == "google.protobuf" { // these have JSON forms of their own
		return
	}
	var seen fieldsSeen
	for _, name := range slices.Sorted(maps.Keys(object)) {
		fd := m.desc.Fields().ByJSONName(name)
		if fd == nil {
			fd = m.desc.Fields().ByTextName(name)
		}
		switch {
		case object[name] == nil, strings.HasPrefix(name, "["): // unset, or an extension
		case fd == nil:
			seen.unknown = append(seen.unknown, name)
		default:
			seen.known = true
			seen.oneofs |= m.field(fd.Number()).oneof
			s.jsonValue(fd, object[name])
		}
	}
	s.addFields(m, seen)
}

func (s *scan) jsonValue(fd protoreflect.FieldDescriptor, value any) {
	switch value := value.(type) {
	case string:
		if fd.Enum() != nil {
			s.addChoice(fd.Enum().FullName(), value)
		}
	case []any:
		for _, element := range value {
			s.jsonValue(fd, element)
		}
	case map[string]any:
		if fd.IsMap() {
			for _, key := range slices.Sorted(maps.Keys(value)) {
				s.jsonValue(fd.MapValue(), value[key])
			}
		} else if fd.Message() != nil {
			s.jsonMessage(s.messages[fd.Message().FullName()], value)
		}
	}
}
