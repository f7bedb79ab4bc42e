package schema

import (
	"fmt"
	"regexp"
	"strings"
)

// segment is one parsed token of a pattern: a literal, or a variable's name.
type segment struct {
	literal  string
	variable string
	tail     bool
	offset   int
}

// flaw is a syntax error at a byte offset in a pattern.
type flaw struct {
	offset  int
	message string
	hint    string
}

const literalCharset = "A-Z a-z 0-9 - _ / ="

// parsePattern splits a key pattern. Segments are complete only when there is no flaw.
func parsePattern(s string) ([]segment, []flaw) {
	var segs []segment
	var flaws []flaw
	if len(s) > maxPatternLength {
		return nil, []flaw{{0, fmt.Sprintf("key pattern is %d bytes long; the limit is %d", len(s), maxPatternLength), "choose shorter literals and names"}}
	}
	for start := 0; ; {
		end, problem := segmentEnd(s, start)
		if problem != nil {
			return nil, append(flaws, *problem)
		}
		seg, problem := parseSegment(s[start:end], start, len(segs)+1)
		if problem != nil {
			flaws = append(flaws, *problem)
		}
		segs = append(segs, seg)
		if end == len(s) {
			break
		}
		start = end + 1
	}
	if len(segs) > maxPatternTokens {
		flaws = append(flaws, flaw{0, fmt.Sprintf("key pattern has %d segments; the limit is %d", len(segs), maxPatternTokens), "end it with a tail, {name...}, which matches any number of segments"})
	}
	return segs, append(flaws, checkSegments(segs)...)
}

// segmentEnd returns the offset of the next dot outside braces, or len(s).
func segmentEnd(s string, start int) (int, *flaw) {
	open := -1
	for i := start; i < len(s); i++ {
		switch {
		case s[i] == '{' && open >= 0:
			return 0, &flaw{i, fmt.Sprintf("key pattern: '{' at offset %d is inside the variable that begins at offset %d", i, open), "write a variable as {name}"}
		case s[i] == '{':
			open = i
		case s[i] == '}' && open < 0:
			return 0, &flaw{i, fmt.Sprintf("key pattern: '}' at offset %d closes nothing", i), "write a variable as {name}"}
		case s[i] == '}':
			open = -1
		case s[i] == '.' && open < 0:
			return i, nil
		}
	}
	if open >= 0 {
		return 0, &flaw{open, fmt.Sprintf("key pattern: '{' at offset %d is never closed", open), "write a variable as {name}"}
	}
	return len(s), nil
}

func parseSegment(text string, offset, number int) (segment, *flaw) {
	seg := segment{offset: offset}
	if text == "" {
		return seg, &flaw{offset, fmt.Sprintf("key pattern: segment %d is empty", number),
			`NATS keys neither begin nor end with '.', nor contain ".."`}
	}
	brace := strings.IndexByte(text, '{')
	if brace < 0 {
		seg.literal = text
		for i, r := range text {
			if !strings.ContainsRune("-_/=", r) && (r > 'z' || !isLower(byte(r)) && !isUpper(byte(r)) && !isDigit(byte(r))) {
				hint := "allowed are " + literalCharset
				if r == '*' || r == '>' {
					hint = "write a variable as {name} and a tail as {name...}"
				}
				return seg, &flaw{offset + i, fmt.Sprintf("key pattern: literal %q has %q", text, r), hint}
			}
		}
		return seg, nil
	}
	closing := strings.IndexByte(text, '}')
	if brace > 0 || closing != len(text)-1 {
		return seg, &flaw{offset, fmt.Sprintf("key pattern: segment %q mixes a variable with something else", text),
			"a segment is one literal or one variable"}
	}
	name := text[1:closing]
	seg.variable, seg.tail = strings.CutSuffix(name, "...")
	if seg.variable == "" {
		return seg, &flaw{offset, fmt.Sprintf("key pattern: the variable at offset %d has no name", offset), "write {name}, or {name...} for a tail"}
	}
	for part := range strings.SplitSeq(seg.variable, ".") {
		if !isFieldName(part) {
			seg.variable = "" // so that it is not looked for
			return seg, &flaw{offset + 1, fmt.Sprintf("key pattern: variable %q is not a field name or a dotted path of them", name), "write the name of a field, {name}, or of one in an inner message, {spec.name}"}
		}
	}
	return seg, nil
}

func isFieldName(s string) bool {
	for i := range len(s) {
		if c := s[i]; !isLower(c) && !isUpper(c) && c != '_' && (i == 0 || !isDigit(c)) {
			return false
		}
	}
	return s != ""
}

// checkSegments checks the rules that span segments.
func checkSegments(segs []segment) []flaw {
	var flaws []flaw
	first := segs[0]
	if strings.HasPrefix(first.literal, reservedKVPrefix) || strings.HasPrefix(first.literal, reservedFoldPrefix) {
		flaws = append(flaws, flaw{0, fmt.Sprintf("key pattern: the first literal %q begins with a reserved word", first.literal),
			fmt.Sprintf("%q and %q are reserved for NATS and fold", reservedKVPrefix, reservedFoldPrefix)})
	}
	seen := map[string]int{}
	for i, seg := range segs {
		if seg.variable == "" {
			continue
		}
		if j, ok := seen[seg.variable]; ok {
			flaws = append(flaws, flaw{seg.offset, fmt.Sprintf("key pattern: {%s} appears twice (segments %d and %d)", seg.variable, j+1, i+1),
				"remove one of them, or name another field"})
		}
		seen[seg.variable] = i
		if seg.tail && i < len(segs)-1 {
			flaws = append(flaws, flaw{seg.offset, fmt.Sprintf("key pattern: {%s...} is not the last segment", seg.variable), "only the last variable can be a tail"})
		}
	}
	return flaws
}

// patternPiece matches a variable or a literal, without the characters that people use as separators.
var patternPiece = regexp.MustCompile(`\{[^{}]*\}|[A-Za-z0-9]+([-_/=]+[A-Za-z0-9]+)*`)

// repairPattern returns the valid pattern that s was probably meant to be, or "" if there is no obvious one. If s begins
// with a variable, the result begins with the literal first, unless that is empty.
func repairPattern(s, first string) string {
	pieces := patternPiece.FindAllString(s, -1)
	if len(pieces) == 0 || strings.Trim(patternPiece.ReplaceAllString(s, ""), " .:/-_=|#$@,;+") != "" {
		return ""
	}
	fixed := strings.ReplaceAll(strings.Join(pieces, "."), " ", "")
	if fixed[0] == '{' && first != "" {
		fixed = first + "." + fixed
	}
	if _, flaws := parsePattern(fixed); len(flaws) > 0 {
		return ""
	}
	return fixed
}
