package rowcodec

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/runtime/kv"
)

// Replace returns the value that makes the row old read as wanted, which Encode has returned. same is true if it does already.
// The result keeps the status, and the JSON members and binary fields that the schema lacks, unless folds can't read old. If that would take a
// guess, the error is a *PathError. anys decides about the binary fields inside an Any.
func (c *Table) Replace(old *kv.Update, wanted []byte, anys AnyMode) (value []byte, same bool, err error) {
	m, err := c.DecodeNew(old.Value, old.ContentType)
	if err != nil || c.CheckSize(old.Value) != nil {
		return wanted, false, nil
	}
	want, err := c.DecodeNew(wanted, c.codecs.contentType)
	if err != nil {
		return nil, false, err
	}
	c.copyFilled(want.ProtoReflect(), m.ProtoReflect())
	c.copyStatus(want, m)
	if c.Equal(m, want) {
		return nil, true, nil
	}
	keeps := len(c.StatusIn(m)) > 0 || hasUnknown(m.ProtoReflect())
	if c.codecs.readerOf(old.Value, old.ContentType) == c.Schema.Codec && c.IsProto(c.codecs.contentType) && !keeps {
		return wanted, false, nil
	}
	before := proto.Clone(m)
	edit, err := c.Edit(old.Value, old.ContentType, m)
	if err == nil {
		err = assigner{anys: anys}.assign(m.ProtoReflect(), want.ProtoReflect())
	}
	if err != nil {
		return nil, false, err
	}
	if c.Equal(m, before) {
		return nil, true, nil
	}
	edit.assigned = true
	if value, err = edit.Encode(m); err != nil {
		return nil, false, err
	}
	return value, false, c.CheckSize(value)
}

// copyFilled makes two messages agree in the fields that the key fills. Another program may store them, and reads ignore that.
func (c *Table) copyFilled(dst, src protoreflect.Message) {
	for _, path := range c.codecs.filled {
		to, from := dst, src
		for _, fd := range path[:len(path)-1] {
			to, from = to.Mutable(fd).Message(), from.Mutable(fd).Message()
		}
		if last := path[len(path)-1]; from.Has(last) {
			to.Set(last, from.Get(last))
		}
	}
}

// hasUnknown is UnknownField without the path. It is quick for a message that contains no other.
func hasUnknown(m protoreflect.Message) bool {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if fd := fields.Get(i); fd.Message() != nil && m.Has(fd) {
			_, found := UnknownField(m.Interface())
			return found
		}
	}
	return len(m.GetUnknown()) > 0
}
