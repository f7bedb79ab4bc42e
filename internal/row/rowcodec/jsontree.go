package rowcodec

import (
	"bytes"
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// node is a value in a JSON text. Its slices are parts of that text.
type node struct {
	text     []byte
	start    int
	children []*node
	closing  []byte // the white space before the closing bracket

	// The place in the parent: gap, quotedName, colon and text follow each other.
	gap        []byte // after the previous value or the opening bracket, with the comma
	quotedName []byte
	colon      []byte // with its white space
	name       string

	// What the text was read as; see patcher.bind.
	fd      protoreflect.FieldDescriptor // nil if the value was skipped
	message protoreflect.FullName        // of an object that is a message
	sum     uint64
	unset   bool              // null for a field with presence
	base64  *base64.Encoding  // see base64Of
	kept    bool              // the message that was read is still somewhere in the row
	slot    string            // the name of the slot that a member fills
	bySlot  map[string]*node  // the members that fill a slot
	implied map[string]uint64 // the sums of the slots that only the key fills
	skipped *node             // the first child that is or contains a skipped member
}

func (n *node) kind() byte {
	if n == nil {
		return 0
	}
	if c := n.text[0]; c != '-' && (c < '0' || c > '9') {
		return c
	}
	return '0'
}

func (n *node) unquoted() string { return unquote(n.text) }

// unquote returns the content of a valid JSON string, and any other text as it is.
func unquote(text []byte) string {
	if len(text) < 2 || text[0] != '"' {
		return string(text)
	}
	s, _ := jsontext.AppendUnquote(nil, text)
	return AsString(s)
}

// newDecoder returns a decoder that, like protojson, allows a skipped name to occur twice.
func newDecoder(text []byte) *jsontext.Decoder {
	return jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true))
}

// parseTree parses one JSON value.
func parseTree(text []byte) (*node, error) {
	p := parser{text, newDecoder(text)}
	root, err := p.value()
	if err == nil {
		if _, err = p.tokens.ReadToken(); errors.Is(err, io.EOF) {
			return root, nil
		} else if err == nil {
			err = errors.New("more follows the first value")
		}
	}
	return nil, fmt.Errorf("invalid JSON: %w", err)
}

type parser struct {
	text   []byte
	tokens *jsontext.Decoder
}

func (p *parser) offset() int { return int(p.tokens.InputOffset()) }

func (p *parser) value() (*node, error) {
	kind := p.tokens.PeekKind()
	if kind != '{' && kind != '[' {
		raw, err := p.tokens.ReadValue()
		start := p.offset() - len(raw)
		return &node{start: start, text: p.text[start:p.offset()]}, err
	}
	if _, err := p.tokens.ReadToken(); err != nil {
		return nil, err
	}
	n := &node{start: p.offset() - 1}
	for next := p.tokens.PeekKind(); next != '}' && next != ']'; next = p.tokens.PeekKind() {
		c, err := p.child(kind == '{')
		if err != nil {
			return nil, err
		}
		n.children = append(n.children, c)
	}
	end := p.offset()
	if _, err := p.tokens.ReadToken(); err != nil {
		return nil, err
	}
	n.text, n.closing = p.text[n.start:p.offset()], p.text[end:p.offset()-1]
	return n, nil
}

func (p *parser) child(named bool) (*node, error) {
	from := p.offset()
	first, err := p.value()
	if err != nil {
		return nil, err
	}
	c := first
	if named {
		if c, err = p.value(); err != nil {
			return nil, err
		}
		c.name, c.quotedName, c.colon = first.unquoted(), first.text, p.text[first.start+len(first.text):c.start]
	}
	c.gap = p.text[from:first.start]
	return c, nil
}
