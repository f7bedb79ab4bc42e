package rowtext

import (
	"fmt"
	"slices"
)

type kind uint8

const (
	null    kind = iota
	quoted       // a string
	plain        // a YAML scalar without quotes, which has the type of its field
	literal      // a number, true or false of JSON
	list
	mapping
)

// node is a parsed value of any format. A member of a mapping has a name, and the line of that name.
type node struct {
	name, text string
	kids       []node
	line       int32
	kind       kind
}

func (n *node) scalar() bool { return n.kind == quoted || n.kind == plain || n.kind == literal }

// member returns the first member of a name, or nil.
func (n *node) member(name string) *node {
	for i := range n.kids {
		if n.kids[i].name == name {
			return &n.kids[i]
		}
	}
	return nil
}

// plainNode returns the node of a YAML scalar without quotes.
func plainNode(text string, line int32) node {
	switch text {
	case "", "~", "null", "Null", "NULL":
		return node{line: line}
	}
	return node{kind: plain, text: text, line: line}
}

// stack collects the members of the open lists and mappings, so that each is allocated once.
type stack []node

// pop removes and returns the nodes from an index on.
func (s *stack) pop(from int) []node {
	kids := slices.Clone((*s)[from:])
	*s = (*s)[:from]
	return kids
}

// flaw is a mistake of syntax, or an exceeded limit.
type flaw struct {
	line   int32
	reason string
	limit  bool // the rest of the file is not read
}

func tooDeep(line int32) *flaw {
	return &flaw{line, fmt.Sprintf("nested deeper than the limit of %d levels", maxDepth), true}
}

func tooMany(line int32) *flaw {
	return &flaw{line, fmt.Sprintf("the document has more than the limit of %d values; split it, or use JSON lines", maxValues), true}
}
