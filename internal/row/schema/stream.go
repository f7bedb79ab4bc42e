package schema

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// StreamOptionNumber is the extension number of (fold.v1.stream).
const StreamOptionNumber = 417305738

// Numbers of the fields of fold.v1.Stream, and of the field of fold.v1.Table that refers to one.
const (
	streamName     = 1
	streamValue    = 2
	streamOnReject = 3
	streamGoName   = 4
	tableFrom      = 20
)

// Stream is the compiled schema of one stream. It is immutable.
type Stream struct {
	Message protoreflect.FullName
	// Name is what Table.From refers to, and GoName the prefix of generated names: "Orders" in OrdersTx.
	Name, GoName string
	Codec        foldv1.Codec
	// Halts is true if a rejected record stops a projection.
	Halts bool
}

// StreamBucket returns the logical bucket of the tables that are projected from the named stream. No real bucket can have
// that name.
func StreamBucket(name string) string { return "stream:" + name }

// IsStream reports whether the message has the (fold.v1.stream) option.
func IsStream(md protoreflect.MessageDescriptor) (ok bool) {
	defer func() { _ = recover() }() // see readOption
	_, ok = optionBytes(md, StreamOptionNumber)
	return ok
}

// StreamPath returns the source path of sub within the message's stream option.
func StreamPath(md protoreflect.MessageDescriptor, sub ...int32) protoreflect.SourcePath {
	return append(append(PathOf(md), messageOptions, StreamOptionNumber), sub...)
}

var validStreamName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*$`)

// CompileStream reads the (fold.v1.stream) option of a message. The stream is nil if there is a problem.
func CompileStream(md protoreflect.MessageDescriptor) (_ *Stream, problems []Problem) {
	add := func(sub []int32, hint, format string, args ...any) {
		problems = append(problems, Problem{File: md.ParentFile(), Path: StreamPath(md, sub...), Message: fmt.Sprintf(format, args...), Hint: hint})
	}
	if !IsStream(md) {
		hint := `add option (fold.v1.stream) = {name: "events"}; if it is there, ` + lostHint(md)
		add(nil, hint, "message %s has no (fold.v1.stream) option", md.Name())
		return nil, problems
	}
	o, file := new(foldv1.Stream), new(foldv1.File)
	wire, _ := optionBytes(md, StreamOptionNumber)
	_, err := readOption(md.ParentFile(), file)
	if err = cmp.Or(err, proto.Unmarshal(wire, o)); err != nil {
		add(nil, numberHint, "the options of stream %s cannot be read: %v", md.Name(), err)
		return nil, problems
	}
	if path := unknownField(o.ProtoReflect()); path != nil {
		add(path, newerHint, "the stream option of %s has unknown field %d", md.Name(), path[len(path)-1])
	}
	s := &Stream{
		Message: md.FullName(), Name: o.GetName(), Codec: cmp.Or(o.GetValue(), foldv1.Codec_CODEC_PROTO),
		GoName: cmp.Or(o.GetGoName(), fieldGoName(strings.ReplaceAll(o.GetName(), "-", "_"))),
		Halts:  cmp.Or(o.GetOnReject(), file.GetOnReject()) == foldv1.OnReject_ON_REJECT_HALT,
	}
	if !validStreamName.MatchString(s.Name) {
		add([]int32{streamName}, `write a letter, then any of A-Z a-z 0-9 _ -, as in name: "orders"; the program supplies the address`,
			"stream %s has the invalid name %q", md.Name(), s.Name)
	} else if !isExportedName(s.GoName) {
		add([]int32{streamGoName}, "it must begin with A-Z and contain only letters, digits and _", "go_name %q is not an exported Go identifier", s.GoName)
	}
	if s.Codec != foldv1.Codec_CODEC_PROTO && s.Codec != foldv1.Codec_CODEC_PROTOJSON {
		add([]int32{streamValue}, "write CODEC_PROTO or CODEC_PROTOJSON", "a stream cannot have the codec %v", s.Codec)
	}
	switch r := o.GetOnReject(); r {
	case foldv1.OnReject_ON_REJECT_UNSPECIFIED, foldv1.OnReject_ON_REJECT_KEEP_OLD, foldv1.OnReject_ON_REJECT_HALT:
	default:
		add([]int32{streamOnReject}, "write ON_REJECT_KEEP_OLD or ON_REJECT_HALT", "a stream cannot have on_reject: %v", r)
	}
	if len(problems) > 0 {
		return nil, problems
	}
	return s, nil
}

// StreamOf returns the message of the stream that a projected table names, from the table's file or else from its imports.
func StreamOf(t *Table) (protoreflect.MessageDescriptor, *Problem) {
	file := t.descriptor.ParentFile()
	var names []string
	var found []protoreflect.MessageDescriptor
	for _, f := range visibleFiles(file) {
		for _, scope := range scopesOf(f) {
			if md, ok := scope.(protoreflect.MessageDescriptor); ok && IsStream(md) {
				var o foldv1.Stream
				wire, _ := optionBytes(md, StreamOptionNumber)
				_ = proto.Unmarshal(wire, &o) // CompileStream reports it
				names = append(names, o.GetName())
				if o.GetName() == t.From {
					found = append(found, md)
				}
			}
		}
		if f == file && len(found) > 0 {
			break
		}
	}
	p := &Problem{File: file, Path: OptionPath(t.descriptor, tableFrom)}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		p.Message = fmt.Sprintf("no stream %q is declared in this file or its imports", t.From)
		p.Hint = cmp.Or(didYouMean(t.From, names), fmt.Sprintf("add option (fold.v1.stream) = {name: %q}; to the message of its records", t.From))
	default:
		p.Message = fmt.Sprintf("%s and %s both declare stream %q", found[0].FullName(), found[1].FullName(), t.From)
		p.Hint = "rename one of the streams"
	}
	return nil, p
}

// from compiles the source of a projected table, and reports whether the table is one.
func (c *compiler) from() bool {
	name := c.option.GetFrom()
	if name == "" {
		return false
	}
	c.table.From, c.table.Bucket = name, StreamBucket(name)
	if !validStreamName.MatchString(name) {
		c.add([]int32{tableFrom}, "write the name in the stream's (fold.v1.stream) option", "%q is not the name of a stream", name)
	}
	if c.option.GetBucket() != "" {
		c.add([]int32{tableBucket}, "remove one of them", "table %s has both a bucket and from", c.md.Name())
	}
	return true
}
