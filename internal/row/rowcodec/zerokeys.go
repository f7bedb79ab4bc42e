package rowcodec

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// A value has no bytes for a zero in a field without presence. If a later schema gives a key field presence, by
// "optional" or by an edition, the field is unset in those values. Decoding sets it to zero, so that the rows still
// agree with their keys. Writers take the key from the caller's message, and so refuse an unset field.

// zeroKey is a key field that is read as zero if it is unset.
type zeroKey struct {
	*schema.Var
	zero protoreflect.Value
}

func zeroKeysOf(t *schema.Table) (keys []zeroKey) {
	for i := range t.Vars {
		v := &t.Vars[i]
		if t.Bind == foldv1.Bind_BIND_FILL || v.KeyOnly() || !v.Field().HasPresence() {
			continue
		}
		if zero := zeroOf(v.Field()); zero.IsValid() {
			keys = append(keys, zeroKey{v, zero})
		}
	}
	return keys
}

// zeroOf returns the value that a key field would omit if it had no presence, whatever its default is. The result is
// invalid for a message, and for an enum without a zero.
func zeroOf(fd protoreflect.FieldDescriptor) (zero protoreflect.Value) {
	if fd.Enum() != nil && fd.Enum().Values().ByNumber(0) != nil {
		return protoreflect.ValueOfEnum(0)
	}
	for _, value := range []any{"", false, int32(0), int64(0), uint32(0), uint64(0)} {
		if zero, err := KeyFieldValue(fd, value); err == nil {
			return zero
		}
	}
	return zero
}

// unsetIn returns the message in m that lacks the field. It returns nil if the field is set, or if a message around it
// is unset, which no writer has ever allowed.
func (k *zeroKey) unsetIn(m proto.Message) protoreflect.Message {
	parent := m.ProtoReflect()
	for _, fd := range k.Path[:len(k.Path)-1] {
		if !parent.Has(fd) {
			return nil
		}
		parent = parent.Mutable(fd).Message()
	}
	if parent.Has(k.Field()) {
		return nil
	}
	return parent
}

// setZeroKeys sets the unset key fields of a decoded message to zero.
func (s *codecs) setZeroKeys(m proto.Message) {
	for i := range s.zeroKeys {
		k := &s.zeroKeys[i]
		if parent := k.unsetIn(m); parent != nil {
			parent.Set(k.Field(), k.zero)
		}
	}
}

// HasZeroKeys reports whether decoding sets any key field to zero if a value lacks it.
func (c *Table) HasZeroKeys() bool { return len(c.codecs.zeroKeys) > 0 }

// ReadsUnsetAsZero reports whether path leads to a key field of t that decoding sets to zero if a value lacks it.
func ReadsUnsetAsZero(t *schema.Table, path []protoreflect.FieldDescriptor) bool {
	return slices.ContainsFunc(zeroKeysOf(t), func(k zeroKey) bool { return slices.Equal(k.Path, path) })
}

// UnsetKeyField returns name if that key variable is zero in the message of u only because it is unset, and otherwise
// "". Without a name it returns the first such variable.
func (c *Table) UnsetKeyField(u *kv.Update, name string) string {
	m := c.New()
	if len(c.codecs.zeroKeys) == 0 || c.codecs.decode(u.Value, u.ContentType, m) != nil {
		return ""
	}

	for _, k := range c.codecs.zeroKeys {
		if (name == "" || name == k.Name) && k.unsetIn(m) != nil {
			return k.Name
		}
	}
	return ""
}
