package infer

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/keyenc"
)

// segment is a literal, or a variable if literal is empty.
type segment struct {
	literal string
	name    string
	tail    bool
	given   bool        // the user chose the name
	kind    keyenc.Kind // the type that keeps the variable apart from a literal of another table, or 0
}

type pattern []segment

func (p pattern) with(s ...segment) pattern { return slices.Concat(p, s) }

// last returns the last segment, or a zero one.
func (p pattern) last() segment {
	if len(p) == 0 {
		return segment{}
	}
	return p[len(p)-1]
}

func (p pattern) String() string {
	texts := make([]string, len(p))
	for i, s := range p {
		switch {
		case s.literal != "":
			texts[i] = s.literal
		case s.tail:
			texts[i] = "{" + s.name + "...}"
		default:
			texts[i] = "{" + s.name + "}"
		}
	}
	return strings.Join(texts, ".")
}

// overlaps reports whether some key matches both patterns.
func (p pattern) overlaps(q pattern) bool {
	if len(p) > len(q) {
		p, q = q, p
	}
	for i, s := range p {
		if s.literal != "" && q[i].literal != "" && s.literal != q[i].literal {
			return false
		}
	}
	return len(p) == len(q) || p.last().tail
}

func (p pattern) matches(r *row) bool {
	key := make(pattern, len(r.tokens))
	for i, token := range r.tokens {
		key[i].literal = token
	}
	return p.overlaps(key)
}

var givenSegment = regexp.MustCompile(`([-/=\w]+)|\{([a-z][a-z0-9_]*)(?:\}|(\.\.\.)\}$)`)

// givenTables returns a table without rows for each of the user's patterns.
func givenTables(texts []string) (tables []*table, err error) {
	for _, text := range texts {
		var p pattern
		for _, m := range givenSegment.FindAllStringSubmatch(text, -1) {
			p = append(p, segment{literal: m[1], name: m[2], tail: m[3] != "", given: true})
		}
		if p == nil || p.String() != text {
			return nil, fmt.Errorf("key pattern %q is not of the form route.{tenant}.{domain...}, with each variable a whole token in lower case, and {name...} only at the end", text)
		}
		for _, t := range tables {
			if t.pattern.overlaps(p) {
				return nil, fmt.Errorf("key patterns %q and %q can match the same key", t.pattern, p)
			}
		}
		tables = append(tables, &table{pattern: p})
	}
	return tables, nil
}
