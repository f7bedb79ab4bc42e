package wire_test

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/wire"
	"github.com/typedfold/fold/internal/row/wire/internal/wiretest"
	"github.com/typedfold/fold/internal/testkit"
)

// compareCodec decodes b and encodes the result, and fails where the codec and package proto differ.
func compareCodec(t testing.TB, c *wire.Codec, b []byte) {
	t.Helper()
	got, input := c.New(), bytes.Clone(b)
	want := got.ProtoReflect().Type().New().Interface()
	gotErr, wantErr := c.Merge(input, got), proto.Unmarshal(b, want)
	clear(input)
	if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) || gotErr == nil && !proto.Equal(got, want) {
		t.Fatalf("%T: %x:\ncodec: %v, %v\nproto: %v, %v", got, b, got, gotErr, want, wantErr)
	}
	if gotErr == nil {
		compareAppend(t, c, got, want)
	}
}

func compareAppend(t testing.TB, c *wire.Codec, m, same proto.Message) {
	t.Helper()
	got, gotErr := c.Append([]byte("before"), m)
	want, wantErr := proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte("before"), same)
	if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) || gotErr == nil && !bytes.Equal(got, want) {
		t.Fatalf("%T %v:\ncodec: %x, %v\nproto: %x, %v", m, m, got, gotErr, want, wantErr)
	}
}

func TestCodecEquivalence(t *testing.T) {
	for _, s := range subjects(t) {
		mt := s.message.ProtoReflect().Type()
		t.Run(string(mt.Descriptor().Name()), func(t *testing.T) {
			t.Parallel()
			c := wire.NewCodec(mt)
			g, fields := &generator{Rand: testkit.Rand(t, 3, 3)}, mt.Descriptor().Fields()
			for i := range casesPerSubject() / 4 {
				g.wild = i%5 == 0
				var b []byte
				for range g.IntN(12) { // the first fields are the plain ones
					b = g.field(b, fields.Get(g.IntN(min(fields.Len(), 16))), 0)
				}
				if g.IntN(3) == 0 {
					b = g.message(b, mt.Descriptor(), 2)
				}
				if i%3 == 1 {
					b = g.mutate(b)
				}
				compareCodec(t, c, b)
			}
		})
	}
}

func FuzzCodec(f *testing.F) {
	var codecs []*wire.Codec
	for i, s := range subjects(f) {
		codecs = append(codecs, wire.NewCodec(s.message.ProtoReflect().Type()))
		g := &generator{Rand: rand.New(rand.NewPCG(4, uint64(i)))}
		f.Add(uint8(i), g.message(nil, s.message.ProtoReflect().Descriptor(), 1))
	}
	f.Fuzz(func(t *testing.T, which uint8, b []byte) { compareCodec(t, codecs[int(which)%len(codecs)], b) })
}

func TestCodecEncodesEdgeValues(t *testing.T) {
	c, minusZero := wire.NewCodec((*wiretest.All)(nil).ProtoReflect().Type()), math.Copysign(0, -1)
	unknown := &wiretest.All{FBool: true}
	unknown.ProtoReflect().SetUnknown(protoreflect.RawFields{0xf8, 0x07, 1})
	for _, m := range []proto.Message{
		(*wiretest.All)(nil), &wiretest.All{}, unknown,
		&wiretest.All{FDouble: minusZero, FFloat: float32(minusZero)},
		&wiretest.All{FDouble: math.NaN(), FInt32: -1, FSint32: math.MinInt32, FUint32: math.MaxUint32, FEnum: wiretest.Kind_KIND_MINUS},
		&wiretest.All{FString: "\xff"},
		&wiretest.All{FBytes: []byte{}, OBytes: []byte{}},
		&wiretest.All{FInt64: 1, Pick: &wiretest.All_PInt64{}},
		&wiretest.All{Far: new("")},
		&wiretest.Route{Tenant: "another type"},
	} {
		compareAppend(t, c, m, m)
	}
}

func TestCodecFieldsShareLittle(t *testing.T) {
	c := wire.NewCodec((*wiretest.Route)(nil).ProtoReflect().Type())
	for _, tc := range []struct {
		upstream int     // bytes
		allocs   float64 // the message is one
	}{{10, 2}, {240, 3}, {1 << 20, 4}} {
		want := &wiretest.Route{Tenant: "acme", Domain: "example", Upstream: strings.Repeat("u", tc.upstream), Weight: 1, Etag: []byte("etag"), Note: "note"}
		b, err := proto.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}
		var got *wiretest.Route
		allocs := testing.AllocsPerRun(20, func() {
			got = c.New().(*wiretest.Route)
			err = c.Merge(b, got)
		})
		if err != nil || allocs != tc.allocs {
			t.Errorf("upstream of %d bytes: %v allocations, want %v; error %v", tc.upstream, allocs, tc.allocs, err)
		}
		_ = append(got.Etag, "over the note"[:3]...)
		clear(got.Etag)
		want.Etag = make([]byte, 4)
		if !proto.Equal(got, want) {
			t.Errorf("changing the bytes changed another field: note %q", got.Note)
		}
	}
}

// Otherwise the tests above would compare package proto with itself.
func TestCodecHandlesEveryScalarKindItself(t *testing.T) {
	if n := wire.NewCodec((*wiretest.All)(nil).ProtoReflect().Type()).PlainFields(); n != 16 {
		t.Errorf("All has %d plain fields, want 16", n)
	}
}
