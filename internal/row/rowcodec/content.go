package rowcodec

import (
	"bytes"
	"encoding/json"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/runtime/kv"
)

// Content returns bytes that are equal for the values that differ only in their status and their encoding. m is the
// message of u, and loses its status. Undo files hold digests of the result.
func (c *Table) Content(m proto.Message, u *kv.Update) ([]byte, error) {
	for _, path := range c.Schema.Status {
		prunePath(m.ProtoReflect(), path)
	}
	content, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(m)
	isJSON := contentTypeOf(c.codecs.readerOf(u.Value, u.ContentType)) == contentTypeJSON
	if err != nil || !isJSON || !c.HasExtra(u) {
		return content, err
	}

	// The message lacks the members that the schema lacks.
	text, _, err := c.WithStatusOf(u, nil)
	if err != nil {
		return nil, err
	}
	var members any
	decoder := json.NewDecoder(bytes.NewReader(TrimJSON(text)))
	decoder.UseNumber()
	if err := decoder.Decode(&members); err != nil {
		return nil, err
	}
	if object, ok := members.(map[string]any); ok {
		for _, path := range c.Schema.Status {
			pruneParents(object, path)
		}
	}
	sorted, err := json.Marshal(members)
	return append(content, sorted...), err
}

// prunePath clears a field, and the messages around it that are empty then.
func prunePath(m protoreflect.Message, path []protoreflect.FieldDescriptor) {
	fd := path[0]
	if len(path) > 1 && m.Has(fd) {
		inner := m.Mutable(fd).Message()
		prunePath(inner, path[1:])
		if proto.Size(inner.Interface()) > 0 {
			return
		}
	}
	m.Clear(fd)
}

// pruneParents removes the empty objects around a member.
func pruneParents(object map[string]any, path []protoreflect.FieldDescriptor) {
	if len(path) == 1 {
		return
	}
	for _, name := range []string{path[0].TextName(), path[0].JSONName()} {
		if inner, ok := object[name].(map[string]any); ok {
			pruneParents(inner, path[1:])
			if len(inner) == 0 {
				delete(object, name)
			}
		}
	}
}
