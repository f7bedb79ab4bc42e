package runtime

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/rowcodec"
)

// Time is a Timestamp in a key struct: seconds since 1970 in UTC, and nanoseconds that count forward from them, 0 to
// 999,999,999. Two are equal when they are the same instant.
type Time struct {
	Seconds int64
	Nanos   int32
}

// TimeOf converts t, dropping its location and monotonic clock reading.
func TimeOf(t time.Time) Time { return Time{Seconds: t.Unix(), Nanos: int32(t.Nanosecond())} }

// AsTime returns the instant in UTC.
func (t Time) AsTime() time.Time { return time.Unix(t.Seconds, int64(t.Nanos)).UTC() }

// Compare returns -1, 0 or 1 if t is before, equal to or after u. Keys sort in this order.
func (t Time) Compare(u Time) int {
	return cmp.Or(cmp.Compare(t.Seconds, u.Seconds), cmp.Compare(t.Nanos, u.Nanos))
}

// Span is a Duration in a key struct: whole seconds, rounded down, and nanoseconds that count forward from them, 0 to
// 999,999,999. Minus half a second is {-1, 500000000}. Two are equal when they are as long.
type Span struct {
	Seconds int64
	Nanos   int32
}

// SpanOf converts d.
func SpanOf(d time.Duration) Span {
	seconds, nanos := int64(d/time.Second), int32(d%time.Second)
	seconds, nanos, _ = keyenc.FloorTime(seconds, nanos) // a time.Duration can't overflow
	return Span{Seconds: seconds, Nanos: nanos}
}

// AsDuration returns the nearest time.Duration.
func (s Span) AsDuration() time.Duration {
	switch {
	case s.Compare(SpanOf(math.MinInt64)) <= 0:
		return math.MinInt64
	case s.Compare(SpanOf(math.MaxInt64)) >= 0:
		return math.MaxInt64
	}
	seconds, nanos := rowcodec.SignedSpan(s.Seconds, s.Nanos)
	return time.Duration(seconds)*time.Second + time.Duration(nanos)
}

// Compare returns -1, 0 or 1 if s is less than, equal to or greater than u. Keys sort in this order.
func (s Span) Compare(u Span) int { return Time(s).Compare(Time(u)) }

// KeyFields converts key fields whose value may be invalid in a key, and keeps the first error, a *Rejection that names
// the field. It is for generated code.
type KeyFields struct{ err error }

// Err returns the first error.
func (f *KeyFields) Err() error { return f.err }

// UUID reads a string field in canonical form: 36 lower-case characters.
func (f *KeyFields) UUID(field, text string) [16]byte {
	id, err := keyenc.ParseUUID(text)
	f.fail(field, err)
	return id
}

// UUIDBytes reads a bytes field of 16 bytes.
func (f *KeyFields) UUIDBytes(field string, b []byte) (id [16]byte) {
	if len(b) != len(id) {
		f.fail(field, fmt.Errorf("a uuid of %d bytes, want %d", len(b), len(id)))
		return id
	}
	return [16]byte(b)
}

// Time reads a Timestamp.
func (f *KeyFields) Time(field string, t *timestamppb.Timestamp) Time {
	if n := t.GetNanos(); n < 0 || n >= int32(time.Second) {
		f.fail(field, fmt.Errorf("a Timestamp with %d nanoseconds, want 0..999999999", n))
		return Time{}
	}
	return Time{Seconds: t.GetSeconds(), Nanos: t.GetNanos()}
}

// Span reads a Duration, whose seconds and nanoseconds have one sign.
func (f *KeyFields) Span(field string, d *durationpb.Duration) Span {
	seconds, nanos, ok := rowcodec.FloorSpan(d.GetSeconds(), d.GetNanos())
	if !ok {
		f.fail(field, fmt.Errorf("a Duration of %d seconds and %d nanoseconds, want the same sign and less than a second of the latter", d.GetSeconds(), d.GetNanos()))
	}
	return Span{Seconds: seconds, Nanos: nanos}
}

func (f *KeyFields) fail(field string, err error) {
	if err == nil || f.err != nil {
		return
	}
	code := KeySegment
	if errors.Is(err, keyenc.ErrNotCanonical) {
		code = KeyNotCanonical
	}
	f.err = &Rejection{Code: code, Field: field, Err: err}
}

var errKeyFieldUnset = errors.New("key field is not set")

// requireKeyFields checks that key fields with presence, and the messages that contain them, are set. A path is field
// names joined by dots. The error is a KEY_FIELD_UNSET *Rejection for the first unset path.
func requireKeyFields(m proto.Message, paths ...string) error {
	for _, path := range paths {
		if !rowcodec.HasPath(m.ProtoReflect(), path) {
			return &Rejection{Code: KeyFieldUnset, Field: path, Err: errKeyFieldUnset}
		}
	}
	return nil
}

// setKeyField sets the field at a path of field numbers, creating the messages along it. value has the type used in key
// structs: string for a string or bytes field, the Go type of an enum, [16]byte for a UUID, and Time or Span for a
// Timestamp or Duration. It returns a KEY_SEGMENT *Rejection if the field can't hold the value.
func setKeyField(m proto.Message, value any, path ...int32) error {
	msg := m.ProtoReflect()
	for i, number := range path {
		fd := msg.Descriptor().Fields().ByNumber(protoreflect.FieldNumber(number))
		if fd == nil || fd.Cardinality() == protoreflect.Repeated {
			return fmt.Errorf("set key field: %s has no singular field %d", msg.Descriptor().FullName(), number)
		}
		if i < len(path)-1 {
			if fd.Message() == nil {
				return fmt.Errorf("set key field: %s is not a message", fd.FullName())
			}
			msg = msg.Mutable(fd).Message()
			continue
		}
		if setMessageField(msg, fd, value) {
			return nil
		}
		v, err := rowcodec.KeyFieldValue(fd, value)
		if err != nil {
			return &Rejection{Code: KeySegment, Field: string(fd.Name()), Err: err}
		}
		msg.Set(fd, v)
	}
	return nil
}

// setMessageField sets a Timestamp or Duration field, and reports whether fd and value were of that type.
func setMessageField(m protoreflect.Message, fd protoreflect.FieldDescriptor, value any) bool {
	switch v := value.(type) {
	case Time:
		return rowcodec.SetSeconds(m, fd, "google.protobuf.Timestamp", v.Seconds, v.Nanos)
	case Span:
		seconds, nanos := rowcodec.SignedSpan(v.Seconds, v.Nanos)
		return rowcodec.SetSeconds(m, fd, "google.protobuf.Duration", seconds, nanos)
	}
	return false
}
