package runtime

import (
	"cmp"
	"errors"
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	judgev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1"
)

func TestSpan(t *testing.T) {
	for _, c := range []struct {
		d    time.Duration
		want Span
	}{
		{0, Span{}},
		{1, Span{Nanos: 1}},
		{-1, Span{Seconds: -1, Nanos: 999_999_999}},
		{-500 * time.Millisecond, Span{Seconds: -1, Nanos: 500_000_000}},
		{-2 * time.Second, Span{Seconds: -2}},
		{math.MaxInt64, Span{Seconds: 9223372036, Nanos: 854775807}},
		{math.MinInt64, Span{Seconds: -9223372037, Nanos: 145224192}},
	} {
		if got := SpanOf(c.d); got != c.want || got.AsDuration() != c.d {
			t.Errorf("%v is %+v, which is %v; want %+v", c.d, got, got.AsDuration(), c.want)
		}
	}
	for _, c := range []struct {
		s    Span
		want time.Duration
	}{
		{Span{Seconds: math.MaxInt64, Nanos: 5}, math.MaxInt64}, {Span{Seconds: math.MinInt64}, math.MinInt64},
		{Span{Seconds: 9223372036, Nanos: 854775808}, math.MaxInt64}, {Span{Seconds: -9223372037, Nanos: 145224191}, math.MinInt64},
	} {
		if got := c.s.AsDuration(); got != c.want {
			t.Errorf("%+v is %v, want the nearest, %v", c.s, got, c.want)
		}
	}
}

// Every time.Duration and every valid Duration and Timestamp goes through a key and comes back.
func TestTimesRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d, e := time.Duration(rapid.Int64().Draw(t, "d")), time.Duration(rapid.Int64().Draw(t, "e"))
		s := SpanOf(d)
		if s.AsDuration() != d || s.Nanos < 0 || s.Compare(SpanOf(e)) != cmp.Compare(int64(d), int64(e)) {
			t.Fatalf("%v is %+v, and compares with %v as %d", d, s, e, s.Compare(SpanOf(e)))
		}
		var f KeyFields
		seconds, nanos := rapid.Int64().Draw(t, "seconds"), rapid.Int32Range(0, 999_999_999).Draw(t, "nanos")
		if seconds < 0 {
			nanos = -nanos
		}
		wantSpan := &durationpb.Duration{Seconds: seconds, Nanos: nanos}
		if seconds == math.MinInt64 {
			wantSpan.Nanos = 0
		}
		wantTime := &timestamppb.Timestamp{Seconds: seconds, Nanos: max(nanos, -nanos)}
		m := &judgev1.FilledKeys{Inner: &judgev1.FilledKeys_Inner{Note: "kept", Took: durationpb.New(5)}}
		if err := errors.Join(
			setKeyField(m, f.Time("at", wantTime), 3), setKeyField(m, f.Span("took", wantSpan), 4, 1), f.Err(),
		); err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(m.GetInner().GetTook(), wantSpan) || !proto.Equal(m.GetAt(), wantTime) || m.GetInner().GetNote() != "kept" {
			t.Fatalf("%v and %v come back as %v", wantSpan, wantTime, m)
		}
	})
}

func TestSetKeyFieldOfTypes(t *testing.T) {
	id := [16]byte{0xAB, 15: 1}
	m := new(judgev1.FilledKeys)
	if err := errors.Join(
		setKeyField(m, id, 1), setKeyField(m, id, 2), setKeyField(m, judgev1.Answer_ANSWER_NO, 5),
	); err != nil {
		t.Fatal(err)
	}
	if m.GetUuidText() != "ab000000-0000-0000-0000-000000000001" || string(m.GetUuidBytes()) != string(id[:]) || m.GetMode() != judgev1.Answer_ANSWER_NO {
		t.Errorf("set %v", m)
	}
	for _, err := range []error{
		setKeyField(m, id, 6),        // an integer
		setKeyField(m, id, 3),        // a Timestamp
		setKeyField(m, Time{}, 1),    // a string
		setKeyField(m, Time{}, 4),    // another message
		setKeyField(m, Span{}, 3),    // a Timestamp
		setKeyField(m, Time{}, 4, 1), // a Duration
		setKeyField(m, "s", 3),
	} {
		if err == nil {
			t.Errorf("no error, and the message is %v", m)
		}
	}
}

// The first failure is kept.
func TestKeyFields(t *testing.T) {
	var f KeyFields
	f.UUIDBytes("a", make([]byte, 16))
	if f.Err() != nil {
		t.Error(f.Err())
	}
	f.UUIDBytes("b", nil)
	f.UUID("c", "")
	var rej *Rejection
	if !errors.As(f.Err(), &rej) || rej.Code != KeySegment || rej.Field != "b" {
		t.Errorf("%v", f.Err())
	}
	for name, read := range map[string]func(*KeyFields){
		"seconds forwards, nanoseconds back": func(f *KeyFields) { f.Span("x", &durationpb.Duration{Seconds: 1, Nanos: -1}) },
		"seconds back, nanoseconds forwards": func(f *KeyFields) { f.Span("x", &durationpb.Duration{Seconds: -1, Nanos: 1}) },
		"a second of nanoseconds":            func(f *KeyFields) { f.Span("x", &durationpb.Duration{Nanos: -1_000_000_000}) },
		"beyond 64 bits":                     func(f *KeyFields) { f.Span("x", &durationpb.Duration{Seconds: math.MinInt64, Nanos: -1}) },
		"before the second":                  func(f *KeyFields) { f.Time("x", &timestamppb.Timestamp{Nanos: -1}) },
	} {
		var f KeyFields
		read(&f)
		if !errors.As(f.Err(), &rej) || rej.Code != KeySegment || rej.Field != "x" {
			t.Errorf("%s: %v", name, f.Err())
		}
	}
}

func TestRequireKeyFields(t *testing.T) {
	m := &descriptorpb.FieldDescriptorProto{Name: new(""), Options: &descriptorpb.FieldOptions{Packed: new(false)}}
	if err := requireKeyFields(m, "name", "options.packed"); err != nil {
		t.Error(err)
	}
	for _, path := range []string{"number", "options.lazy", "options.features.field_presence", "nothing", "name.x", ""} {
		err := requireKeyFields(m, "name", path)
		var rej *Rejection
		if !errors.As(err, &rej) || rej.Code != KeyFieldUnset || rej.Field != path {
			t.Errorf("%q: %v", path, err)
		}
	}
}

func TestSetKeyField(t *testing.T) {
	m := new(descriptorpb.FieldDescriptorProto)
	for _, err := range []error{
		setKeyField(m, "n", 1),
		setKeyField(m, int32(3), 3),
		setKeyField(m, descriptorpb.FieldDescriptorProto_TYPE_BOOL, 5),
		setKeyField(m, true, 8, 3),
		setKeyField(m, descriptorpb.FeatureSet_IMPLICIT, 8, 21, 1),
	} {
		if err != nil {
			t.Error(err)
		}
	}
	want := &descriptorpb.FieldDescriptorProto{
		Name: new("n"), Number: proto.Int32(3), Type: descriptorpb.FieldDescriptorProto_TYPE_BOOL.Enum(),
		Options: &descriptorpb.FieldOptions{
			Deprecated: new(true),
			Features:   &descriptorpb.FeatureSet{FieldPresence: descriptorpb.FeatureSet_IMPLICIT.Enum()},
		},
	}
	if !proto.Equal(m, want) {
		t.Errorf("set %v, want %v", m, want)
	}
	u := new(descriptorpb.UninterpretedOption)
	if err := errors.Join(
		setKeyField(u, uint64(4), 4), setKeyField(u, int64(-5), 5), setKeyField(u, "\xFF", 7),
	); err != nil {
		t.Error(err)
	}
	if u.GetPositiveIntValue() != 4 || u.GetNegativeIntValue() != -5 || string(u.GetStringValue()) != "\xFF" {
		t.Errorf("set %v", u)
	}
}

func TestSetKeyFieldRefuses(t *testing.T) {
	m := new(descriptorpb.FieldDescriptorProto)
	for _, err := range []error{
		setKeyField(m, "n", 99),   // no such field
		setKeyField(m, "n", 8),    // a message
		setKeyField(m, "n", 1, 1), // through a string
		setKeyField(m, "n", 3),    // of another type
		setKeyField(m, 3, 3),
		setKeyField(m, uint32(3), 3),
		setKeyField(m, true, 1),
		setKeyField(m, true, 8, 999), // repeated
		setKeyField(m, nil, 1),
	} {
		if err == nil {
			t.Errorf("no error, and the message is %v", m)
		}
	}
}
