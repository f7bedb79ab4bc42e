package rowtext

import (
	"encoding/json/jsontext"
	"strings"
)

// jsonParser parses a sequence of JSON values. It allows comments, and a comma before a closing bracket.
type jsonParser struct {
	text   string
	at     int
	line   int32
	values int
	open   stack
}

// more skips space and comments, and reports whether text remains.
func (p *jsonParser) more() bool {
	for p.at < len(p.text) {
		switch rest := p.text[p.at:]; {
		case rest[0] == '\n':
			p.line++
			p.at++
		case rest[0] == ' ' || rest[0] == '\t':
			p.at++
		case rest[0] == '#' || strings.HasPrefix(rest, "//"):
			comment, _, _ := strings.Cut(rest, "\n")
			p.at += len(comment)
		default:
			return true
		}
	}
	return false
}

// take consumes c if it is next.
func (p *jsonParser) take(c byte) bool {
	if p.more() && p.text[p.at] == c {
		p.at++
		return true
	}
	return false
}

func (p *jsonParser) expected(what string) *flaw {
	if p.at == len(p.text) {
		what += ", but the text ends"
	}
	return &flaw{line: p.line, reason: "invalid JSON: expected " + what}
}

// document parses the next value. After a flaw it moves on to the next line that begins with a brace.
func (p *jsonParser) document() (node, *flaw) {
	p.values, p.open = 0, p.open[:0]
	isList := p.more() && p.text[p.at] == '['
	start := p.at
	n, bad := p.value(0)
	if bad == nil {
		return n, nil
	}
	from := max(start, p.at-1)
	next := strings.Index(p.text[from:], "\n{")
	if p.at == len(p.text) || next == 0 { // the flaw is that the previous line ends early
		read := p.text[start:p.at]
		bad.line -= int32(strings.Count(read[len(strings.TrimRight(read, " \t\n")):], "\n"))
	}
	end := from + next + 1
	if next < 0 || isList || bad.limit {
		end = len(p.text)
	}
	p.line += int32(strings.Count(p.text[p.at:end], "\n"))
	p.at = end
	return n, bad
}

func (p *jsonParser) value(depth int) (n node, bad *flaw) {
	p.values++
	switch {
	case !p.more():
		return n, p.expected("a value")
	case depth > maxDepth:
		return n, tooDeep(p.line)
	case p.values > maxValues:
		return n, tooMany(p.line)
	}
	n.line = p.line
	switch p.text[p.at] {
	case '{':
		n.kind = mapping
		n.kids, bad = p.members('}', depth)
	case '[':
		n.kind = list
		n.kids, bad = p.members(']', depth)
	case '"':
		n.kind = quoted
		n.text, bad = p.quoted()
	default:
		word := p.text[p.at:]
		if end := strings.IndexAny(word, ",]} \t\n/#"); end >= 0 {
			word = word[:end]
		}
		if isLiteral(word) {
			n.kind, n.text = literal, word
		} else if word != "null" {
			return n, p.expected("a value; text needs double quotes")
		}
		p.at += len(word)
	}
	return n, bad
}

func (p *jsonParser) members(closing byte, depth int) ([]node, *flaw) {
	first := len(p.open)
	for p.at++; !p.take(closing); {
		name, line := "", p.line
		if closing == '}' {
			var bad *flaw
			if name, bad = p.quoted(); bad != nil {
				return nil, bad
			}
			if !p.take(':') {
				return nil, p.expected("a colon")
			}
		}
		n, bad := p.value(depth + 1)
		if bad != nil {
			return nil, bad
		}
		n.name, n.line = name, line
		p.open = append(p.open, n)
		if p.take(closing) {
			break
		}
		if !p.take(',') {
			return nil, p.expected("a comma or " + string(closing))
		}
	}
	return p.open.pop(first), nil
}

func (p *jsonParser) quoted() (string, *flaw) {
	if !p.take('"') {
		return "", p.expected("a name in double quotes")
	}
	escaped := false
	for i := p.at; i < len(p.text) && p.text[i] >= ' '; i++ {
		switch p.text[i] {
		case '\\':
			escaped = true
			i++
		case '"':
			text := p.text[p.at:i]
			if escaped {
				b, err := jsontext.AppendUnquote(nil, p.text[p.at-1:i+1])
				if err != nil {
					return "", p.expected(`a valid escape; a backslash is \\, and surrogates come in pairs`)
				}
				text = string(b)
			}
			p.at = i + 1
			return text, nil
		}
	}
	return "", p.expected("a closing quote before any tab or line break")
}

// isLiteral reports whether text is true, false or a number of JSON.
func isLiteral(text string) bool {
	switch {
	case text == "true" || text == "false":
		return true
	case isDigits(text):
		return len(text) == 1 || text[0] != '0'
	}
	return strings.Trim(text, "0123456789+-.eE") == "" && jsontext.Value(text).IsValid()
}

func isDigits(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(c rune) bool { return c < '0' || c > '9' })
}
