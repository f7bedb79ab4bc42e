// Package rowcodec converts between a table's messages and what the bucket and the store hold. It encodes and decodes
// values, checks a value against its key without decoding it, and reads stored rows. It works from descriptors, so
// nothing in it is generic in the key or the message.
package rowcodec

import (
	"cmp"
	"errors"
	"fmt"
	"unicode/utf8"
	"unsafe"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/wire"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Table is the codec of one table. It is immutable and safe for concurrent use.
type Table struct {
	Schema  *schema.Table
	Name    string // the Go name
	Message protoreflect.MessageType

	codecs      codecs
	checker     *wire.Checker // nil if values must be decoded to be checked
	slots       []Slots       // by key variable
	hexText     bool          // a string variable is in HEX, so a valid token may be invalid UTF-8
	unconfirmed bool          // isUnconfirmed is true of some variable
	spelled     bool          // a variable is a host or a path
}

// Compile returns the codec that a message's table options describe.
func Compile(mt protoreflect.MessageType) (*Table, error) {
	md := mt.Descriptor()
	t, problems := schema.Compile(md)
	if len(problems) > 0 {
		errs := make([]error, len(problems))
		for i, p := range problems {
			errs[i] = p
		}
		return nil, fmt.Errorf("schema of %s: %w", md.FullName(), errors.Join(errs...))
	}
	c := &Table{Schema: t, Name: t.GoName, Message: mt, codecs: compileCodecs(t, mt)}
	for i := range t.Vars {
		c.hexText = c.hexText || t.Vars[i].Kind == keyenc.KindString && t.Vars[i].Enc == keyenc.EncHex
		c.spelled = c.spelled || t.Vars[i].Spelling != schema.MatchExact
		c.unconfirmed = c.unconfirmed || c.isUnconfirmed(&t.Vars[i])
	}
	if !c.codecs.reads(foldv1.Codec_CODEC_PROTO) {
		return c, nil
	}
	var paths Paths
	if t.Bind != foldv1.Bind_BIND_FILL {
		c.slots = paths.addAll(t.Vars)
	}
	checker, err := wire.Compile(md, paths)
	if err != nil && !errors.Is(err, wire.ErrUncheckable) {
		return nil, fmt.Errorf("schema of %s: %w", md.FullName(), err)
	}
	c.checker = checker
	return c, nil
}

// New returns an empty message.
func (c *Table) New() proto.Message { return c.codecs.binary.New() }

// DecodeNew returns a value as a new message. For binary protobuf it skips the reset that Decode needs.
func (c *Table) DecodeNew(value []byte, contentType string) (proto.Message, error) {
	m := c.New()
	if codec, sure := c.codecs.chosen(contentType); sure && codec == foldv1.Codec_CODEC_PROTO {
		err := c.codecs.binary.Merge(value, m)
		c.codecs.setZeroKeys(m)
		return m, err
	}
	return m, c.Decode(value, contentType, m)
}

// Fills reports whether values get their key fields from the key.
func (c *Table) Fills() bool { return c.Schema.Bind == foldv1.Bind_BIND_FILL && c.Schema.Bound() }

// Decode resets dst and decodes a value into it. It does not fill key fields from the key, and does not retain
// value.
func (c *Table) Decode(value []byte, contentType string, dst proto.Message) error {
	err := c.codecs.decode(value, contentType, dst)
	c.codecs.setZeroKeys(dst)
	return err
}

// IsProto reports whether a value with this header is first read as binary protobuf.
func (c *Table) IsProto(contentType string) bool {
	codec, _ := c.codecs.chosen(contentType)
	return codec == foldv1.Codec_CODEC_PROTO
}

// ReadsProto reports whether binary protobuf is one of the table's codecs.
func (c *Table) ReadsProto() bool { return c.codecs.reads(foldv1.Codec_CODEC_PROTO) }

// Encode returns the value to write for m, without the fields that the key fills. It does not change or retain m.
func (c *Table) Encode(m proto.Message) ([]byte, error) {
	value, err := c.codecs.encode(c.withoutFilled(m))
	if err != nil {
		return nil, cmp.Or(findInvalidText(m), err)
	}

	if c.Schema.Codec == foldv1.Codec_CODEC_PROTO && (!c.codecs.flat || len(m.ProtoReflect().GetUnknown()) > 0) {
		moveUnknownFirst(value, c.Message.Descriptor())
	}
	return value, nil
}

func (c *Table) withoutFilled(m proto.Message) proto.Message {
	if c.Fills() {
		m = proto.Clone(m)
		for i := range c.Schema.Vars {
			if v := &c.Schema.Vars[i]; !v.KeyOnly() {
				clearPath(m.ProtoReflect(), v.Path)
			}
		}
	}
	return m
}

func clearPath(m protoreflect.Message, path []protoreflect.FieldDescriptor) {
	for _, fd := range path[:len(path)-1] {
		if !m.Has(fd) {
			return
		}
		m = m.Mutable(fd).Message()
	}
	m.Clear(path[len(path)-1])
}

// CheckSize returns an error if a value is longer than max_value_bytes.
func (c *Table) CheckSize(value []byte) error {
	if limit := c.Schema.MaxValueBytes; limit > 0 && len(value) > int(limit) {
		return fmt.Errorf("%d bytes, at most %d", len(value), limit)
	}
	return nil
}

// Clip cuts s to at most n bytes, at a character boundary.
func Clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}

// AsString returns b as a string without copying. The result must not outlive a change to b.
func AsString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
