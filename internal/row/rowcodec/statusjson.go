package rowcodec

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// A controller may have a newer schema than the program that makes a plan. Its status then has JSON members and enum names
// which a decoded message can't hold. So the status of a JSON value is moved as text.

// jsonObject returns the tree of a value that decodes, or nil unless that is an object in the table's own codec.
func (c *Table) jsonObject(u *kv.Update) *node {
	codec := c.codecs.readerOf(u.Value, u.ContentType)
	if codec != c.Schema.Codec || codec != foldv1.Codec_CODEC_JSON && codec != foldv1.Codec_CODEC_PROTOJSON {
		return nil
	}
	root, err := parseTree(TrimJSON(u.Value))
	if err != nil || root.kind() != '{' {
		return nil
	}
	return root
}

// spliceStatus returns the text of the object dst, with the status members of src in place of its own. src may be nil.
func (c *Table) spliceStatus(dst, src *node) []byte {
	for _, path := range c.Schema.Status {
		dst = splice(dst, src, path)
	}
	return dst.text
}

// splice returns the object dst with the member of src at path. Either may be nil, and so is the result if both lack that member.
func splice(dst, src *node, path []protoreflect.FieldDescriptor) *node {
	old, given := dst.memberFor(path[0]), src.memberFor(path[0])
	value := given
	if len(path) > 1 && (old != nil || given.kind() != '{' || len(given.children) > 0) { // an empty object is copied, as by copyPath
		value = splice(old, given, path[1:])
	}
	if value == old {
		return dst
	}
	var members []*node
	if dst.kind() == '{' {
		members = slices.Clone(dst.children)
	}
	at := slices.Index(members, old)
	switch {
	case value == nil:
		members = slices.Delete(members, at, at+1)
	case old == nil:
		members = append(members, value.named(given))
	default:
		members[at] = value.named(old)
	}
	return objectOf(members)
}

// memberFor returns the member of an object that is read into fd, or nil. n may be nil or another kind of value.
func (n *node) memberFor(fd protoreflect.FieldDescriptor) *node {
	if n.kind() != '{' {
		return nil
	}
	for _, c := range n.children {
		if fieldNamed(fd.ContainingMessage(), c.name) == fd {
			return c
		}
	}
	return nil
}

// named returns n's value under the name of another member.
func (n *node) named(other *node) *node {
	return &node{text: n.text, children: n.children, name: other.name, quotedName: other.quotedName}
}

func objectOf(members []*node) *node {
	texts := make([][]byte, len(members))
	for i, m := range members {
		texts[i] = slices.Concat(m.quotedName, []byte(":"), m.text)
	}
	return &node{text: slices.Concat([]byte("{"), bytes.Join(texts, []byte(",")), []byte("}")), children: members}
}
