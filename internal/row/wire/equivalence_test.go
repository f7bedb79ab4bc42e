package wire_test

import (
	"errors"
	"math"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/row/wire"
	"github.com/typedfold/fold/internal/row/wire/internal/wiretest"
	"github.com/typedfold/fold/internal/testkit"
)

// subject is a message type under test with key paths to every singular field
// near its top.
type subject struct {
	message proto.Message
	open    bool // some of its values need decoding
	paths   [][]protoreflect.FieldDescriptor
	checker *wire.Checker
	keys    []wire.Field
}

func subjects(t testing.TB) []*subject {
	t.Helper()
	all := []*subject{
		{message: &wiretest.Two{}},
		{message: &wiretest.Route{}},
		{message: &wiretest.Deployment{}},
		{message: &wiretest.All{}},
		{message: &wiretest.Edition{}},
		{message: &wiretest.Opaque{}, open: true},
		{message: &wiretest.Required{}, open: true},
		{message: &wiretest.HasRequired{}, open: true},
		{message: &wiretest.Legacy{}, open: true},
		{message: &wiretest.Extendable{}, open: true},
		{message: &descriptorpb.FileDescriptorProto{}, open: true},
		{message: &structpb.Struct{}},
		{message: &timestamppb.Timestamp{}},
		{message: &wiretest.RawMap{}},
		// Dynamic types with maps are left out: their decoder panics on an entry
		// with a second key of another wire type.
		{message: dynamicpb.NewMessage((&wiretest.Route{}).ProtoReflect().Descriptor())},
		{message: dynamicpb.NewMessage((&wiretest.Legacy{}).ProtoReflect().Descriptor()), open: true},
		{message: dynamicpb.NewMessage((&wiretest.Extendable{}).ProtoReflect().Descriptor()), open: true},
		{message: dynamicpb.NewMessage((&descriptorpb.FileDescriptorProto{}).ProtoReflect().Descriptor()), open: true},
	}
	for _, s := range all {
		md := s.message.ProtoReflect().Descriptor()
		s.paths = keyPaths(md, nil, 3)
		c, err := wire.Compile(md, s.paths)
		if err != nil {
			t.Fatal(err)
		}
		s.checker, s.keys = c, make([]wire.Field, c.Keys())
	}
	return all
}

func keyPaths(md protoreflect.MessageDescriptor, above []protoreflect.FieldDescriptor, depth int) [][]protoreflect.FieldDescriptor {
	var out [][]protoreflect.FieldDescriptor
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		if fd.Cardinality() == protoreflect.Repeated {
			continue
		}
		path := append(above[:len(above):len(above)], fd)
		out = append(out, path)
		if fd.Message() != nil && depth > 1 {
			out = append(out, keyPaths(fd.Message(), path, depth-1)...)
		}
	}
	return out
}

type verdict int

const (
	accepted verdict = iota
	refused
	undecided
)

// compare checks b and decodes it, and fails when the two disagree.
func (s *subject) compare(t testing.TB, b []byte) verdict {
	t.Helper()
	m := s.message.ProtoReflect().New()
	want := proto.Unmarshal(b, m.Interface())
	got := s.checker.Check(b, s.keys)
	switch {
	case errors.Is(got, wire.ErrUncheckable) && s.open:
		return undecided
	case (got == nil) != (want == nil):
		t.Fatalf("%s: %x:\ncheck:     %v\nunmarshal: %v", m.Descriptor().FullName(), b, got, want)
	case got != nil:
		var e *wire.CheckError
		if !errors.As(got, &e) || e.Offset > len(b) || e.Offset < 0 || e.Hint() == "" {
			t.Fatalf("%s: %x: %#v", m.Descriptor().FullName(), b, got)
		}
		return refused
	}
	for i, path := range s.paths {
		if want := decodedKey(m, path); !sameField(s.keys[i], want) {
			t.Fatalf("%s: %x: key %d %v:\ncheck:     %+v\nunmarshal: %+v", m.Descriptor().FullName(), b, i, path, s.keys[i], want)
		}
	}
	return accepted
}

func sameField(a, b wire.Field) bool {
	return a.Present == b.Present && a.Class == b.Class && a.Num == b.Num && string(a.Bytes) == string(b.Bytes)
}

func decodedKey(m protoreflect.Message, path []protoreflect.FieldDescriptor) wire.Field {
	fd := path[len(path)-1]
	for _, step := range path[:len(path)-1] {
		if !m.Has(step) {
			return decodedField(m, fd, false)
		}
		m = m.Get(step).Message()
	}
	return decodedField(m, fd, m.Has(fd))
}

func decodedField(m protoreflect.Message, fd protoreflect.FieldDescriptor, has bool) wire.Field {
	f := wire.Field{Present: has}
	var v protoreflect.Value
	if has {
		v = m.Get(fd)
	}
	switch fd.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		f.Class = wire.ClassMessage
	case protoreflect.StringKind:
		f.Class = wire.ClassString
		if has {
			f.Bytes = []byte(v.String())
		}
	case protoreflect.BytesKind:
		f.Class = wire.ClassBytes
		if has {
			f.Bytes = v.Bytes()
		}
	case protoreflect.BoolKind:
		f.Class = wire.ClassBool
		if has && v.Bool() {
			f.Num = 1
		}
	case protoreflect.EnumKind:
		f.Class = wire.ClassInt
		if has {
			f.Num = uint64(int64(v.Enum()))
		}
	case protoreflect.FloatKind:
		f.Class = wire.ClassFloat
		if has {
			f.Num = uint64(math.Float32bits(float32(v.Float())))
		}
	case protoreflect.DoubleKind:
		f.Class = wire.ClassDouble
		if has {
			f.Num = math.Float64bits(v.Float())
		}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		f.Class = wire.ClassUint
		if has {
			f.Num = v.Uint()
		}
	default:
		f.Class = wire.ClassInt
		if has {
			f.Num = uint64(v.Int())
		}
	}
	return f
}

// casesPerSubject keeps the second tier at a few seconds.
func casesPerSubject() int { return testkit.Rounds(20_000) }

func TestEquivalence(t *testing.T) {
	for _, s := range subjects(t) {
		md := s.message.ProtoReflect().Descriptor()
		t.Run(string(md.Name()), func(t *testing.T) {
			t.Parallel()
			g := &generator{Rand: rand.New(rand.NewPCG(1, uint64(len(md.FullName()))))}
			var counts [3]int
			for i := range casesPerSubject() {
				g.wild = i%8 != 0
				b := g.message(nil, md, 3)
				if i%3 == 1 {
					b = g.mutate(b)
				}
				v := s.compare(t, b)
				if !g.wild && i%3 != 1 && !s.open && v != accepted {
					t.Fatalf("a well-formed message is not accepted: %x", b)
				}
				counts[v]++
			}
			if counts[accepted] < casesPerSubject()/5 || counts[refused] < casesPerSubject()/10 || counts[undecided] > casesPerSubject()/3 {
				t.Errorf("lopsided cases: accepted, refused, undecided: %v", counts)
			}
			t.Logf("accepted, refused, undecided: %v", counts)
		})
	}
}

func FuzzEquivalence(f *testing.F) {
	all := subjects(f)
	for i, s := range all {
		md := s.message.ProtoReflect().Descriptor()
		g := &generator{Rand: rand.New(rand.NewPCG(2, uint64(i))), wild: true}
		for range 4 {
			f.Add(uint8(i), g.message(nil, md, 2))
		}
	}
	f.Fuzz(func(t *testing.T, which uint8, b []byte) {
		s := *all[int(which)%len(all)]
		s.keys = make([]wire.Field, s.checker.Keys())
		s.compare(t, b)
	})
}
