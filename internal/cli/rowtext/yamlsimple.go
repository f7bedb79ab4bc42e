package rowtext

import (
	"strings"
	"unicode"
)

// maxSimpleName is below the 1,024 characters that YAML allows from the start of a name to its colon.
const maxSimpleName = 1000

// simpleYAML parses the YAML that most files consist of: indented mappings and lists, whose values fit on a line and have
// no escapes, anchors or tags. It is several times as fast as the library. It reports no mistakes: a document with anything
// else goes to the library, and a fuzz test compares the two.
type simpleYAML struct {
	text   string // after the current line
	rest   string // of the current line
	indent int    // the column of rest, or -1 at the end
	line   int32
	open   stack
}

func parseSimpleYAML(doc string, line int32) (node, bool) {
	for _, c := range doc {
		if c < ' ' && c != '\n' || c > '~' && !unicode.IsPrint(c) {
			return node{}, false
		}
	}
	p := simpleYAML{text: doc, line: line - 1}
	p.nextLine()
	if p.indent < 0 {
		return node{}, true
	}
	n, ok := p.block(0)
	return n, ok && p.indent < 0
}

// nextLine moves to the next line that is neither blank nor a comment.
func (p *simpleYAML) nextLine() {
	for p.text != "" {
		p.rest, p.text, _ = strings.Cut(p.text, "\n")
		p.line++
		p.indent = 0
		p.skip(0)
		if p.rest != "" && p.rest[0] != '#' {
			return
		}
	}
	p.rest, p.indent = "", -1
}

// skip consumes n bytes, the spaces after them, and a comment after those.
func (p *simpleYAML) skip(n int) {
	end := n
	for end < len(p.rest) && p.rest[end] == ' ' {
		end++
	}
	if end > n && end < len(p.rest) && p.rest[end] == '#' {
		end = len(p.rest)
	}
	p.rest, p.indent = p.rest[end:], p.indent+end
}

// at reports whether c is next, followed by a space or the end of the line.
func (p *simpleYAML) at(c byte) bool {
	return p.rest != "" && p.rest[0] == c && (len(p.rest) == 1 || p.rest[1] == ' ')
}

// block parses a value that begins a line, or follows a dash.
func (p *simpleYAML) block(depth int) (node, bool) {
	if depth >= maxDepth {
		return node{}, false
	}
	if p.at('-') {
		return p.list(depth)
	}
	probe := *p
	if _, ok := probe.name(false); ok {
		return p.mapping(depth)
	}
	return p.restOfLine(depth)
}

func (p *simpleYAML) list(depth int) (node, bool) {
	line, indent, first := p.line, p.indent, len(p.open)
	for p.indent == indent && p.at('-') {
		p.skip(1)
		item, ok := p.block(depth + 1)
		if !ok {
			return item, false
		}
		p.open = append(p.open, item)
	}
	return node{kind: list, line: line, kids: p.open.pop(first)}, p.indent <= indent
}

func (p *simpleYAML) mapping(depth int) (node, bool) {
	n, indent, first := node{kind: mapping, line: p.line}, p.indent, len(p.open)
	for p.indent == indent {
		var value node
		line := p.line
		name, ok := p.name(false)
		if ok && p.rest != "" {
			value, ok = p.restOfLine(depth + 1)
		} else if ok {
			p.nextLine()
			if p.indent > indent || p.indent == indent && p.at('-') {
				value, ok = p.block(depth + 1)
			}
		}
		if !ok {
			return n, false
		}
		value.name, value.line = name, line
		p.open = append(p.open, value)
	}
	n.kids = p.open.pop(first)
	return n, p.indent < indent
}

func (p *simpleYAML) restOfLine(depth int) (node, bool) {
	n, ok := p.inline(depth, false)
	ok = ok && p.rest == ""
	p.nextLine()
	return n, ok
}

// name consumes a member's name and its colon.
func (p *simpleYAML) name(inBrackets bool) (string, bool) {
	start := p.indent
	text, _, ok := p.scalar(inBrackets)
	if !ok || !p.at(':') || p.indent-start > maxSimpleName {
		return "", false
	}
	p.skip(1)
	return text, true
}

// inline parses a value that ends on the current line.
func (p *simpleYAML) inline(depth int, inBrackets bool) (node, bool) {
	switch {
	case depth >= maxDepth || p.rest == "":
		return node{}, false
	case p.rest[0] == '[':
		return p.brackets(list, "]", depth)
	case p.rest[0] == '{':
		return p.brackets(mapping, "}", depth)
	}
	text, k, ok := p.scalar(inBrackets)
	if k == plain {
		return plainNode(text, p.line), ok
	}
	return node{kind: k, text: text, line: p.line}, ok
}

func (p *simpleYAML) brackets(k kind, closing string, depth int) (node, bool) {
	first := len(p.open)
	for p.skip(1); !strings.HasPrefix(p.rest, closing); {
		name, named := "", true
		if k == mapping {
			name, named = p.name(true)
		}
		n, ok := p.inline(depth+1, true)
		comma := strings.HasPrefix(p.rest, ",")
		if !named || !ok || !comma && !strings.HasPrefix(p.rest, closing) {
			return n, false
		}
		if comma {
			p.skip(1)
		}
		n.name = name
		p.open = append(p.open, n)
	}
	p.skip(1)
	return node{kind: k, line: p.line, kids: p.open.pop(first)}, true
}

func (p *simpleYAML) scalar(inBrackets bool) (string, kind, bool) {
	s := p.rest
	switch {
	case s == "":
		return "", null, false
	case s[0] == '"' || s[0] == '\'':
		text, _, closed := strings.Cut(s[1:], s[:1])
		if !closed || strings.Contains(text, `\`) {
			return "", null, false
		}
		p.skip(len(text) + 2)
		return text, quoted, true
	case s[0] == '-' && len(s) > 1 && isDigits(s[1:2]):
	case strings.IndexByte("-?:,[]{}#&*!|>%@`<.", s[0]) >= 0:
		return "", null, false
	}
	end := 1
	for ; end < len(s); end++ {
		c := s[end]
		if c == ':' && (end+1 == len(s) || s[end+1] == ' ') || c == '#' && s[end-1] == ' ' || inBrackets && strings.IndexByte(",[]{}?", c) >= 0 {
			break
		}
	}
	text := strings.TrimRight(s[:end], " ")
	p.skip(len(text))
	return text, plain, true
}
