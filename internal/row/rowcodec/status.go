package rowcodec

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/runtime/kv"
)

// ErrStatus is the reason to refuse a wanted row that sets a status field.
var ErrStatus = errors.New("it is a status, which a plan does not write; leave it out")

// HasStatus reports whether the table has a status field. c may be nil.
func (c *Table) HasStatus() bool { return c != nil && len(c.Schema.Status) > 0 }

// IsStatus reports whether the field with a dotted name is a status, or is inside one.
func (c *Table) IsStatus(name string) bool {
	return slices.ContainsFunc(c.Schema.Status, func(path []protoreflect.FieldDescriptor) bool {
		return strings.HasPrefix(name+".", dottedName(path)+".")
	})
}

// StatusIn returns the dotted names of the status fields that m sets. m may be nil.
func (c *Table) StatusIn(m proto.Message) (names []string) {
	if m == nil {
		return nil
	}
	for _, path := range c.Schema.Status {
		parent := m.ProtoReflect()
		for _, fd := range path[:len(path)-1] {
			parent = parent.Get(fd).Message()
		}
		if parent.Has(path[len(path)-1]) {
			names = append(names, dottedName(path))
		}
	}
	return names
}

func dottedName(path []protoreflect.FieldDescriptor) string {
	names := make([]string, len(path))
	for i, fd := range path {
		names[i] = string(fd.Name())
	}
	return strings.Join(names, ".")
}

// ClearStatus clears the status fields of m, which may be nil.
func (c *Table) ClearStatus(m proto.Message) {
	if m == nil {
		return
	}
	for _, path := range c.Schema.Status {
		clearPath(m.ProtoReflect(), path)
	}
}

// copyStatus gives dst the status of src. The two share nothing afterwards.
func (c *Table) copyStatus(dst, src proto.Message) {
	if !c.HasStatus() {
		return
	}
	src = proto.Clone(src)
	for _, path := range c.Schema.Status {
		copyPath(dst.ProtoReflect(), src.ProtoReflect(), path)
	}
}

// copyPath makes dst agree with src in one field. It also copies an empty message around the field, since a controller
// leaves one when it writes a zero.
func copyPath(dst, src protoreflect.Message, path []protoreflect.FieldDescriptor) {
	switch fd := path[0]; {
	case len(path) == 1 && src.Has(fd):
		dst.Set(fd, src.Get(fd))
	case len(path) == 1:
		dst.Clear(fd)
	case dst.Has(fd):
		copyPath(dst.Mutable(fd).Message(), src.Get(fd).Message(), path[1:])
	case src.Has(fd):
		to, from := dst.Mutable(fd).Message(), src.Get(fd).Message()
		copyPath(to, from, path[1:])
		if proto.Size(to.Interface()) == 0 && proto.Size(from.Interface()) > 0 {
			dst.Clear(fd)
		}
	}
}

// SameButStatus reports whether the table has a status, and two values read as the same message apart from it.
func (c *Table) SameButStatus(a, b *kv.Update) bool {
	if !c.HasStatus() {
		return false
	}
	x, errX := c.DecodeNew(a.Value, a.ContentType)
	y, errY := c.DecodeNew(b.Value, b.ContentType)
	if errX != nil || errY != nil {
		return false
	}
	c.copyFilled(x.ProtoReflect(), y.ProtoReflect())
	c.copyFilled(y.ProtoReflect(), x.ProtoReflect())
	c.copyStatus(x, y)
	c.copyStatus(y, x) // for the empty messages that only x has
	return c.Equal(x, y)
}

// SameMembers is for two values of which SameButStatus is true. It reports whether they also agree in the JSON members that the
// schema lacks.
func (c *Table) SameMembers(a, b *kv.Update) bool {
	if !c.skipsMembers(a.Value, a.ContentType) && !c.skipsMembers(b.Value, b.ContentType) {
		return true
	}
	value, _, err := c.WithStatusOf(b, a)
	var x, y any
	return errors.Join(err, json.Unmarshal(a.Value, &x), json.Unmarshal(value, &y)) == nil && reflect.DeepEqual(x, y)
}

// WithStatusOf returns the value of u with the status of from, or with none if from is nil or can't be decoded.
// It keeps what the schema lacks. If u can't be decoded, it is returned as it is.
func (c *Table) WithStatusOf(u, from *kv.Update) (value []byte, contentType string, err error) {
	if !c.HasStatus() {
		return u.Value, u.ContentType, nil
	}
	m, err := c.DecodeNew(u.Value, u.ContentType)
	if err != nil {
		return u.Value, u.ContentType, nil
	}
	status, fromText := c.New(), (*node)(nil)
	if from != nil {
		if stored, err := c.DecodeNew(from.Value, from.ContentType); err == nil {
			c.copyStatus(status, stored)
			fromText = c.jsonObject(from)
		}
	}
	if text := c.jsonObject(u); text != nil && (fromText != nil || len(c.StatusIn(status)) == 0) {
		if value = c.spliceStatus(text, fromText); bytes.Equal(value, text.text) {
			value = u.Value
		}
		return value, u.ContentType, nil
	}
	before := proto.Clone(m)
	edit, err := c.Edit(u.Value, u.ContentType, m)
	if err != nil {
		return nil, "", err
	}
	c.copyStatus(m, status)
	if c.Equal(m, before) {
		return u.Value, u.ContentType, nil
	}
	if err := c.codecs.unknownEnumName(status); err != nil {
		return nil, "", err
	}
	if value, err = edit.Encode(m); err != nil {
		return nil, "", err
	}
	return value, c.ContentType(u.Key), nil
}

// HasExtra reports whether a value has a binary field or a JSON member that the schema lacks, outside its status.
func (c *Table) HasExtra(u *kv.Update) bool {
	m, err := c.DecodeNew(u.Value, u.ContentType)
	if err != nil {
		return false
	}
	if contentTypeOf(c.codecs.readerOf(u.Value, u.ContentType)) != contentTypeJSON {
		c.ClearStatus(m)
		return hasUnknown(m.ProtoReflect())
	}
	if !c.skipsMembers(u.Value, u.ContentType) {
		return false
	}
	value, contentType, err := c.WithStatusOf(u, nil)
	return err != nil || !c.HasStatus() || c.skipsMembers(value, contentType)
}

// skipsMembers reports whether a JSON value has a member that the schema lacks.
func (c *Table) skipsMembers(value []byte, contentType string) bool {
	m, err := c.DecodeNew(value, contentType)
	if err != nil {
		return false
	}
	edit, err := c.Edit(value, contentType, m)
	return err == nil && edit.root != nil && edit.root.skipped != nil
}
