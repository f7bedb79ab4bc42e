package infer

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	maxLiterals = 64  // different literals at one place
	maxLiteral  = 48  // bytes
	maxSegments = 12  // before a tail
	maxTables   = 200 // after which no more literals are introduced
)

// findTables distributes rows over tables whose patterns don't overlap. It leaves out the rows of inferred patterns that
// overlap a given one.
func findTables(rows []*row, given []string) ([]*table, error) {
	tables, err := givenTables(given)
	if err != nil {
		return nil, err
	}
	for _, t := range tables {
		if t.rows, rows = partition(rows, t.pattern.matches); t.rows == nil {
			return nil, fmt.Errorf("no sampled key matches %q", t.pattern)
		}
	}
	s := splitter{given: tables}
	s.split(nil, rows)
	if most(rows, func(r *row) bool { return generatedID.MatchString(r.tokens[0]) }) {
		for _, t := range s.tables { // config.global among UUIDs; a narrower pattern can't cause an overlap
			if word := t.rows[0].tokens[0]; len(t.pattern) > 1 && len(groupBy(t.rows, 0)) == 1 && (section.MatchString(word) || indexWord.MatchString(word) || noun.MatchString(word)) {
				t.pattern[0] = segment{literal: word}
			}
		}
	}
	for _, t := range s.tables {
		if key := t.rows[0].Key; len(s.tables) > 1 && len(t.rows) == 1 && !strings.Contains(key, ".") && metaWord.MatchString(key) && canBeLiteral(key, 0) {
			t.pattern = pattern{{literal: key}} // _version beside {tenant}.plan
		}
		tables = append(tables, t.splitWords()...)
	}
	return tables, nil
}

// canBeLiteral reports whether a pattern may have the token at place i.
func canBeLiteral(token string, i int) bool {
	reserved := i == 0 && (strings.HasPrefix(token, "_kv") || strings.HasPrefix(token, "_fold"))
	return len(token) <= maxLiteral && !reserved
}

// splitter walks keys from left to right, and decides whether each place holds literals, a variable or a tail. Any two
// branches differ in a literal or in their length, so they can't overlap.
type splitter struct{ given, tables []*table }

func (s *splitter) add(p pattern, rows []*row) {
	if len(rows) > 0 && every(s.given, func(t *table) bool { return !t.pattern.overlaps(p) }) {
		s.tables = append(s.tables, &table{pattern: slices.Clone(p), rows: rows})
	}
}

// split adds the tables for rows whose keys begin with p.
func (s *splitter) split(p pattern, rows []*row) {
	i := len(p)
	ended, rows := partition(rows, func(r *row) bool { return len(r.tokens) == i })
	s.add(p, ended)
	if len(rows) == 0 {
		return
	}
	leaves, deeper := partition(rows, func(r *row) bool { return len(r.tokens) == i+1 })
	uneven := len(leaves) > 0 && len(deeper) > 0
	groups := groupBy(rows, i)
	name, dotted := dottedName(rows, i)
	switch {
	case dotted || i == maxSegments:
		s.add(p.with(segment{name: name, tail: true}), rows)
	case s.areLiterals(p, rows, groups):
		s.splitLiterals(p, groups)
	case uneven && continues(leaves, deeper):
		s.add(p.with(segment{tail: true}), rows)
	case isDomain(rows, i):
		s.add(p.with(segment{name: "domain", tail: true}), rows)
	case uneven && len(groupBy(leaves, i))+len(groupBy(deeper, i)) == len(groups):
		// user.42 beside user.by-name.ann. The longer keys can't have a tail here, which would match the shorter ones.
		for _, part := range [][]*row{leaves, deeper} {
			if groups := groupBy(part, i); s.areLiterals(p, part, groups) {
				s.splitLiterals(p, groups)
			} else {
				s.splitVariable(p, part)
			}
		}
	default:
		s.splitVariable(p, rows)
	}
}

func (s *splitter) splitLiterals(p pattern, groups map[string][]*row) {
	for _, token := range slices.Sorted(maps.Keys(groups)) {
		s.split(p.with(segment{literal: token}), groups[token])
	}
}

// splitVariable continues after a variable, or after the several that an address or a version needs inside a key.
func (s *splitter) splitVariable(p pattern, rows []*row) {
	next := func(n int, match func(string) bool) bool {
		return len(p)+n <= maxSegments && every(rows, func(r *row) bool {
			return len(r.tokens) >= len(p)+n && match(strings.Join(r.tokens[len(p):len(p)+n], "."))
		})
	}
	switch {
	case next(4, ipv4.MatchString):
		p = p.with(segment{name: "octet1"}, segment{name: "octet2"}, segment{name: "octet3"}, segment{name: "octet4"})
	case next(3, version.MatchString):
		p = p.with(segment{name: "major"}, segment{name: "minor"}, segment{name: "patch"})
	default:
		p = p.with(segment{})
	}
	s.split(p, rows)
}

func groupBy(rows []*row, i int) map[string][]*row {
	groups := map[string][]*row{}
	for _, r := range rows {
		if i < len(r.tokens) {
			groups[r.tokens[i]] = append(groups[r.tokens[i]], r)
		}
	}
	return groups
}

// dottedName reports whether the keys, from token i on, are one name that contains dots.
func dottedName(rows []*row, i int) (name string, ok bool) {
	if every(rows, func(r *row) bool { return strings.Contains(r.tokens[i], "/") || len(r.tokens) == i+1 }) &&
		most(rows, func(r *row) bool { return strings.Contains(r.tokens[i], "/") }) {
		return "path", true
	}
	if every(rows, func(r *row) bool { return len(r.tokens) == i+1 }) {
		return "", false
	}
	nearlyAll := func(f func(*row) bool) bool { return 5*count(rows, f) >= 4*len(rows) }
	_, repeated := echo(rows, i, true)
	switch {
	case nearlyAll(func(r *row) bool { return ipv4.MatchString(r.token(i, true)) }):
		return "ip", true
	case nearlyAll(func(r *row) bool { return version.MatchString(r.token(i, true)) }):
		return "version", true
	case nearlyAll(func(r *row) bool { return len(r.tokens) == i+2 && extension.MatchString(r.tokens[i+1]) }):
		return "path", true
	case groupBy(rows, i)["com"] != nil && most(rows, func(r *row) bool { return topLevel.MatchString(r.tokens[i]) }): // com.example.www
		return "domain", true
	}
	if i > 0 && haveDomains(rows, i) && slices.ContainsFunc(rows, func(r *row) bool { return domainEnd(r, i) == 1 }) {
		return "domain", true
	}
	return "", repeated && i > 0
}

// domainEnd returns the distance from token i to a later top-level domain, or 0.
func domainEnd(r *row, i int) int {
	for j := i + 1; j < len(r.tokens); j++ {
		if r.tokens[j] == "com" || j == len(r.tokens)-1 && topLevel.MatchString(r.tokens[j]) {
			return j - i
		}
	}
	return 0
}

// haveDomains reports whether host names end after token i. Only a part of them will have a familiar ending.
func haveDomains(rows []*row, i int) bool {
	return most(rows, func(r *row) bool { return domainEnd(r, i) > 0 }) ||
		4*count(rows, func(r *row) bool { return slices.Contains(r.tokens[i+1:], "com") }) >= len(rows)
}

// isDomain reports whether the variable at i is the first label of a host name, and not an owner before one.
func isDomain(rows []*row, i int) bool {
	if name, _ := echo(rows, i, false); name != "" || !haveDomains(rows, i) {
		return false
	}
	labels := groupBy(rows, i)
	return labels["www"] != nil || len(labels) > len(groupBy(rows, i+1)) || slices.ContainsFunc(rows, func(r *row) bool { return domainEnd(r, i) == 1 })
}

// continues reports whether the longer keys hold the same sort of values as the shorter ones.
func continues(leaves, deeper []*row) bool {
	if most(leaves, is(kindScalar)) && most(deeper, is(kindScalar)) {
		return true
	}
	short := profileOf(leaves)
	return most(deeper, func(r *row) bool {
		own := features(r)
		return 4*count(own, func(f string) bool { return short[f] > 0 }) >= 3*len(own)
	})
}
