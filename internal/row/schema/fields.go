package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/keyenc"
)

// variable binds a pattern variable to its field, or to the part that declares it. The result is
// incomplete if it reported a problem.
func (c *compiler) variable(seg segment, p part) Var {
	v := Var{Name: seg.variable, GoName: fieldGoName(seg.variable), Tail: seg.tail}
	if p.GetGoName() != "" {
		v.GoName = p.GetGoName()
	}
	if c.inKeyOnly(seg, p) {
		c.keyOnly(seg, p, &v)
		return v
	}
	v.Path = c.resolve(seg)
	if v.KeyOnly() {
		return v
	}
	for _, fd := range v.Path {
		v.Presence = v.Presence || fd.HasPresence()
	}
	var ok bool
	if v.Kind, ok = c.kind(seg, v.Field()); !ok {
		return v
	}
	c.partType(p, &v)
	c.encoding(seg, p, &v)
	if fd := v.Field(); c.table.Bind == foldv1.Bind_BIND_FILL && fd.Cardinality() == protoreflect.Required {
		c.add([]int32{tableBind}, "make the field optional, or leave bind at MATCH",
			"bind: BIND_FILL clears required field %q on the wire", fd.Name())
	}
	return v
}

// inKeyOnly reports whether seg is a key-only variable: typed by a part, and not a field.
func (c *compiler) inKeyOnly(seg segment, p part) bool {
	first, _, _ := strings.Cut(seg.variable, ".")
	return p.GetType() != foldv1.KeyType_KEY_TYPE_UNSPECIFIED && c.md.Fields().ByName(protoreflect.Name(first)) == nil
}

// keyOnly takes a variable's type from its part.
func (c *compiler) keyOnly(seg segment, p part, v *Var) {
	if strings.Contains(seg.variable, ".") {
		name := seg.variable[strings.LastIndexByte(seg.variable, '.')+1:]
		c.inKey(seg.offset+1, fmt.Sprintf("write {%s}, and the same name in the part", name),
			"{%s}: a variable that is in the key only has one name, without dots", seg.variable)
		return
	}
	problems := len(c.problems)
	v.Kind, v.Spelling = kindOfType(enumOption(c, c.md, p.path(partType), p.GetType(), 0))
	if len(c.problems) > problems {
		return
	}
	c.encoding(seg, p, v)
}

// resolve finds the field of a variable. It returns nil after a problem.
func (c *compiler) resolve(seg segment) []protoreflect.FieldDescriptor {
	path, missing, f := followPath(c.md, seg.variable, throughSingular)
	if missing {
		f.message = fmt.Sprintf("{%s}: %s", seg.variable, f.message)
		switch {
		case strings.HasPrefix(f.hint, isOneof):
			f.hint = isOneof + ", and neither it nor its members can be in a key"
		case !strings.Contains(seg.variable, ".") && !strings.HasPrefix(f.hint, meant):
			f.hint = fmt.Sprintf("if it is in the key only, give it a type in a part: {name: %q type: KEY_TYPE_STRING}", seg.variable)
		}
	}
	offset := seg.offset + 1
	for _, fd := range path {
		if o := fd.ContainingOneof(); o != nil && !o.IsSynthetic() {
			c.inKey(offset, "a key field must always be present; move the field out of the oneof", "field %q is a member of oneof %q", fd.Name(), o.Name())
			return nil
		}
		offset += len(fd.Name()) + 1
	}
	if f != nil {
		c.inKey(seg.offset+1+f.offset, f.hint, "%s", f.message)
		return nil
	}
	return path
}

// reach is what a path may go through.
type reach uint8

const (
	throughSingular reach = iota // singular messages
	throughLists                 // also repeated messages and maps
)

// followPath resolves a dotted path. On failure it returns the fields so far and the reason;
// missing is true if a name is not a field.
func followPath(
	md protoreflect.MessageDescriptor, text string, r reach,
) (path []protoreflect.FieldDescriptor, missing bool, f *flaw) {
	offset := 0
	names := strings.Split(text, ".")
	for i, name := range names {
		fd := md.Fields().ByName(protoreflect.Name(name))
		if fd == nil && i > 0 && path[i-1].IsMap() {
			return path, true, notInEntry(text, offset, path[i-1])
		}
		if fd == nil {
			return path, true, &flaw{offset, fmt.Sprintf("%q is not a field of %s", name, md.Name()), fieldHint(md, name)}
		}
		path = append(path, fd)
		if i == len(names)-1 {
			break
		}
		switch {
		case isList(fd) && r == throughSingular:
			return path, false, &flaw{offset, fmt.Sprintf("path %q crosses %s field %q", text, shape(fd), name), "a path goes through singular messages"}
		case fd.Message() == nil:
			return path, false, &flaw{offset, fmt.Sprintf("path %q crosses field %q, which is %s and not a message", text, name, fd.Kind()),
				fmt.Sprintf("end the path there: %q", strings.Join(names[:i+1], "."))}
		}
		md, offset = fd.Message(), offset+len(name)+1
	}
	return path, false, nil
}

const isOneof = "it is a oneof"

// fieldHint suggests a field, possibly nested, for an unknown name, or else lists md's fields.
func fieldHint(md protoreflect.MessageDescriptor, name string) string {
	var names []string
	var all []protoreflect.FieldDescriptor
	inner := ""
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		names, all = append(names, string(fd.Name())), append(all, fd)
		if in := fd.Message(); in != nil && inner == "" && !fd.IsMap() && !fd.IsList() && in.Fields().ByName(protoreflect.Name(name)) != nil {
			inner = fmt.Sprintf(meant+"%q?", string(fd.Name())+"."+name)
		}
	}
	if inner != "" {
		return inner
	}
	if o := md.Oneofs().ByName(protoreflect.Name(name)); o != nil && !o.IsSynthetic() {
		for i := range o.Fields().Len() {
			if fd := o.Fields().Get(i); kindOf(fd) != 0 {
				return fmt.Sprintf(isOneof+"; name a member, such as %q", fd.Name())
			}
		}
		return isOneof
	}
	if hint := didYouMean(name, names); hint != "" || len(all) == 0 {
		return hint
	}
	return fmt.Sprintf("the fields of %s: %s", md.Name(), namesOf(all))
}

func shape(fd protoreflect.FieldDescriptor) string {
	if fd.IsMap() {
		return "map"
	}
	return "repeated"
}

const keyTypesHint = "a key takes singular string, bytes, bool, integer, enum, Timestamp and Duration fields"

// kind returns the key kind of fd, or reports a problem.
func (c *compiler) kind(seg segment, fd protoreflect.FieldDescriptor) (keyenc.Kind, bool) {
	if fd.IsMap() || fd.IsList() {
		c.inKey(seg.offset, keyTypesHint, "field %q is %s and cannot be in a key", fd.Name(), shape(fd))
		return 0, false
	}
	kind := kindOf(fd)
	switch {
	case kind != 0:
		return kind, true
	case isFloat(fd):
		c.inKey(seg.offset, "use an integer or a string", "field %q is %s; floating point cannot be in a key (NaN, -0)", fd.Name(), fd.Kind())
	case isGroup(fd.Message()):
		c.inKey(seg.offset, keyTypesHint, "field %q is a group and cannot be in a key", fd.Name())
	default:
		c.inKey(seg.offset, keyTypesHint, "field %q is message %s and cannot be in a key", fd.Name(), fd.Message().FullName())
	}
	return 0, false
}

func isFloat(fd protoreflect.FieldDescriptor) bool {
	return fd.Kind() == protoreflect.FloatKind || fd.Kind() == protoreflect.DoubleKind
}

// kindOf returns the kind of a field or its elements, or 0 if it has no key encoding.
func kindOf(fd protoreflect.FieldDescriptor) keyenc.Kind {
	switch fd.Kind() {
	case protoreflect.StringKind:
		return keyenc.KindString
	case protoreflect.BytesKind:
		return keyenc.KindBytes
	case protoreflect.BoolKind:
		return keyenc.KindBool
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return keyenc.KindInt32
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return keyenc.KindInt64
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return keyenc.KindUint32
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return keyenc.KindUint64
	case protoreflect.EnumKind:
		return keyenc.KindEnum
	case protoreflect.MessageKind, protoreflect.GroupKind: // an edition's DELIMITED messages are of GroupKind
		switch fd.Message().FullName() {
		case "google.protobuf.Timestamp":
			return keyenc.KindTimestamp
		case "google.protobuf.Duration":
			return keyenc.KindDuration
		}
	}
	return 0
}

// partType checks a part's type against the field that the variable is bound to.
func (c *compiler) partType(p part, v *Var) {
	if p.GetType() == foldv1.KeyType_KEY_TYPE_UNSPECIFIED {
		return
	}
	typ := enumOption(c, c.md, p.path(partType), p.GetType(), 0)
	switch kind, spelling := kindOfType(typ); {
	case kind == v.Kind:
		v.Spelling = spelling
	case typ == foldv1.KeyType_KEY_TYPE_UUID && v.isText():
		v.Kind = keyenc.KindUUID
	default:
		c.add(p.path(partType), "leave the type out; it is the field's", "part %q says %s, but field %s is %s",
			p.GetName(), typ, v.Field().FullName(), typeName(v.Field()))
	}
}

func (v *Var) isText() bool { return v.Kind == keyenc.KindString || v.Kind == keyenc.KindBytes }

// typeName returns a field's type as written in a proto file.
func typeName(fd protoreflect.FieldDescriptor) string {
	if fd.Message() != nil {
		return string(fd.Message().FullName())
	}
	return fd.Kind().String()
}

// what describes the variable's type and field for an error message.
func (v *Var) what() string {
	switch {
	case v.KeyOnly():
		return fmt.Sprintf("%s variable {%s}", v.Kind, v.Name)
	case v.Kind == keyenc.KindUUID:
		return fmt.Sprintf("uuid field %q", v.Field().Name())
	}
	return fmt.Sprintf("%s field %q", typeName(v.Field()), v.Field().Name())
}

// encoding chooses the variable's encoding: the part's, else the field's, else its kind's default.
func (c *compiler) encoding(seg segment, p part, v *Var) {
	at, sub, enc, ok := c.chosen(p, v)
	if !ok {
		return
	}
	if v.Tail && v.Kind != keyenc.KindString {
		c.inKey(seg.offset, "only a string is split at '/' into tokens", "{%s...} is a tail, but it is %s", v.Name, v.what())
		return
	}
	problems := len(c.problems)
	v.ExplicitEnc = enc != foldv1.Encoding_ENCODING_UNSPECIFIED
	byDefault := v.Kind.Default()
	if c.keys == foldv1.Keys_KEYS_NATURAL && v.Spelling == MatchExact { // VERBATIM can't write a dot or a wildcard
		byDefault = v.Kind.Natural()
	}
	enc = enumOption(c, at, sub, enc, foldv1.Encoding(byDefault))
	if len(c.problems) > problems {
		return
	}
	v.Enc = keyenc.Encoding(enc) // the numbers are the same
	maybeUUID := v.isText() && !v.Tail && !v.KeyOnly() && p.GetType() == foldv1.KeyType_KEY_TYPE_UNSPECIFIED
	if v.Enc == keyenc.EncUUID && maybeUUID {
		v.Kind = keyenc.KindUUID
	}
	switch {
	case v.Tail && v.Enc != keyenc.EncESC && v.Enc != keyenc.EncVerbatim:
		c.addAt(at, sub, "allowed: ENCODING_ESC, ENCODING_VERBATIM", "%s does not apply to tail {%s...}", enc, v.Name)
	case !v.Enc.Fits(v.Kind):
		c.addAt(at, sub, "allowed: "+encodingsOf(v.Kind, maybeUUID), "%s does not apply to %s", enc, v.what())
	case v.Enc == keyenc.EncEnumName:
		c.enumNames(at, sub, v)
	}
}

// chosen returns the encoding set by the part or the field, if any, and where it is set.
func (c *compiler) chosen(p part, v *Var) (at protoreflect.Descriptor, sub []int32, enc foldv1.Encoding, ok bool) {
	if v.KeyOnly() || p.GetEnc() != foldv1.Encoding_ENCODING_UNSPECIFIED {
		return c.md, p.path(partEnc), p.GetEnc(), true
	}
	enc, ok = c.fieldEncoding(v.Field())
	return v.Field(), []int32{fieldEnc}, enc, ok
}

// fieldEncoding returns the encoding in fd's (fold.v1.field) option.
func (c *compiler) fieldEncoding(fd protoreflect.FieldDescriptor) (foldv1.Encoding, bool) {
	option := new(foldv1.Field)
	if _, err := readOption(fd, option); err != nil {
		c.addOnce(fd, nil, numberHint, "the (fold.v1.field) option of %q cannot be read: %v", fd.Name(), err)
		return 0, false
	}
	if path := unknownField(option.ProtoReflect()); path != nil {
		c.addOnce(fd, path, newerHint, "the (fold.v1.field) option of %q has unknown field %d", fd.Name(), path[len(path)-1])
		return 0, false
	}
	return option.GetEnc(), true
}

// enumNames rejects an enum with aliases, whose encoded name would be ambiguous.
func (c *compiler) enumNames(at protoreflect.Descriptor, sub []int32, v *Var) {
	values := v.Field().Enum().Values()
	for i := range values.Len() {
		value := values.Get(i)
		if first := values.ByNumber(value.Number()); first.Name() != value.Name() {
			hint := "remove the alias, or leave the encoding at INT"
			if !v.ExplicitEnc {
				hint = fmt.Sprintf("KEYS_NATURAL writes enums by name; remove the alias, or declare part: {name: %q enc: ENCODING_DECIMAL}", v.Name)
			}
			c.addAt(at, sub, hint,
				"%s does not apply to %s: value %d of %s has the names %s and %s", foldv1.Encoding(v.Enc), v.what(), value.Number(),
				v.Field().Enum().FullName(), first.Name(), value.Name())
			return
		}
	}
}

// encodingsOf names the encodings that can be chosen for a kind.
func encodingsOf(k keyenc.Kind, maybeUUID bool) string {
	var names []string
	for e := keyenc.EncESC; e <= keyenc.EncEnumName; e++ {
		if e.Fits(k) || e == keyenc.EncUUID && maybeUUID {
			names = append(names, foldv1.Encoding(e).String())
		}
	}
	return strings.Join(names, ", ")
}

// kindOfType returns the kind and the spelling that a part's type declares.
func kindOfType(typ foldv1.KeyType) (keyenc.Kind, Match) {
	switch typ {
	case foldv1.KeyType_KEY_TYPE_HOST:
		return keyenc.KindString, MatchHost
	case foldv1.KeyType_KEY_TYPE_PATH:
		return keyenc.KindString, MatchPath
	}
	return keyenc.Kind(typ), MatchExact // the numbers are the same
}

// isSpelled reports whether the words of a variable's line declare a host or a path, as in "string HOST ESC".
func isSpelled(words []string) bool {
	return len(words) == 3 && words[0] != keyenc.KindEnum.String() && (Match(words[1]) == MatchHost || Match(words[1]) == MatchPath)
}

// classifySpelling classifies a variable that changes between a plain string and a host or a path. l is Breaking so far.
func (l *LineChange) classifySpelling(was, is []string, bucket string) {
	oldEncoding, newEncoding := was[len(was)-1], is[len(is)-1]
	switch {
	case oldEncoding != newEncoding:
		l.fix = fmt.Sprintf("to keep the keys, give the part %q enc: ENCODING_%s", strings.TrimPrefix(l.Name, lineVar), oldEncoding)
	case strings.HasPrefix(bucket, StreamBucket("")):
		l.Reason = "the projection would compute other rows from the same records"
	case isSpelled(is):
		l.Class, l.Reason = Refold, "keys in the canonical spelling stay as they are, and rows with another spelling are rejected"
	default:
		l.Class, l.Reason = Refold, "keys in every spelling are accepted"
	}
}

// owner compiles the option owner.
func (c *compiler) owner() {
	name := c.option.GetOwner()
	if name == "" {
		return
	}
	at, fields := []int32{tableOwner}, c.md.Fields()
	fd := fields.ByName(protoreflect.Name(name))
	switch {
	case c.table.From != "":
		c.add(at, "remove one of them; only rows of a bucket can have an owner", "table %s has both an owner and from", c.md.Name())
	case fd == nil:
		var names []string
		for i := range fields.Len() {
			names = append(names, string(fields.Get(i).Name()))
		}
		hint := cmp.Or(didYouMean(name, names), fmt.Sprintf("add a string field of that name to %s", c.md.Name()))
		c.add(at, hint, "owner %q is not a field of %s", name, c.md.Name())
	case fd.Kind() != protoreflect.StringKind || fd.IsList() || fd.ContainingOneof() != nil && !fd.ContainingOneof().IsSynthetic():
		c.add(at, "it holds a session's ID; declare it as a single string outside any oneof", "owner %q is not a plain string field", name)
	case slices.ContainsFunc(c.table.Vars, func(v Var) bool { return v.Field() == fd }):
		c.add(at, "a session's ID changes; add another string field for it", "owner %q is part of the key", name)
	default:
		c.table.Owner = fd
	}
}

// tableOwner is the number of fold.v1.Table's field owner.
const tableOwner = 21
