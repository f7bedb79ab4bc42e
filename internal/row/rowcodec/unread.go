package rowcodec

import "google.golang.org/protobuf/proto"

// HasUnread reports whether a value that decodes to m has a JSON member or a binary field that the schema lacks.
func (c *Table) HasUnread(value []byte, contentType string, m proto.Message) bool {
	e, err := c.Edit(value, contentType, m)
	if err != nil { // some member has no single place in m
		return true
	}
	if e.root != nil {
		return e.root.skipped != nil
	}
	_, found := UnknownField(m)
	return found
}
