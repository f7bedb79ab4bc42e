package infer

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/typedfold/fold/internal/row/keyenc"
)

// name returns the name of the table's message: its literals, or else the bucket's name.
func (t *table) name(bucket string, taken names) string {
	var words []string
	for i, s := range t.pattern {
		switch {
		case s.literal == "":
		case i+1 < len(t.pattern) && t.pattern[i+1].literal == "":
			words = append(words, singular(snake(s.literal)))
		default:
			words = append(words, s.literal)
		}
	}
	name := cmp.Or(strings.Join(words, "_"), singular(snake(bucket)))
	if taken[squash(name)] && t.pattern.last().literal == "" {
		name += "_item"
	}
	return taken.claim(pascal(identifier(name, "row")), "Key") // ParseAKey is generated both for A and for AKey
}

// describeKey names and types the variables. Each is a new field that the key fills, under a name that no member has.
// In a binary message, one that every value repeats is that field, and the others are in the key only.
func (t *table) describeKey() {
	m := t.message
	m.fieldNames["string"], m.fieldNames["appendkey"] = true, true // methods of the key struct
	members := names{}
	for _, f := range m.fields {
		members[squash(f.name)] = true
	}
	for _, r := range t.rows { // also those of maps and of rejected values
		for _, member := range r.fields {
			members[squash(member.name)], m.fieldNames[squash(member.name)] = true, true
		}
	}
	var bound, own []*field
	for i := range t.pattern {
		s := &t.pattern[i]
		if s.literal != "" {
			continue
		}
		repeated, always := echo(t.rows, i, s.tail)
		if f := m.byJSON(repeated); always && f != nil && t.codec == "PROTO" && !slices.Contains(bound, f) && t.canBind(i, f) {
			s.name, bound = f.name, append(bound, f)
			continue
		}
		if !s.given {
			s.name = identifier(cmp.Or(repeated, s.name, t.variableName(i)), "key")
		}
		if members[squash(s.name)] {
			s.name = "key_" + s.name
			if repeated == "" && !s.given && i == len(t.pattern)-1 && !m.fieldNames["key"] {
				s.name = "key"
			}
		}
		s.name = m.fieldNames.claim(s.name)
		own = append(own, &field{name: s.name, typ: t.variableType(i)})
	}
	if t.fills = own != nil && t.codec != "PROTO"; t.fills {
		m.fields, own = append(own, m.fields...), nil
	}
	if last := t.pattern.last(); last.kind == keyenc.KindUUID {
		if n := len(own); n > 0 && own[n-1].name == last.name { // in the key only
			own[n-1].typ = "uuid"
		} else {
			t.parts = append(t.parts, fmt.Sprintf("{name: %q enc: ENCODING_UUID}", last.name))
		}
	}
	for _, f := range own {
		t.parts = append(t.parts, fmt.Sprintf("{name: %q type: KEY_TYPE_%s}", f.name, strings.ToUpper(f.typ)))
	}
}

var integerType = whole(`[su]?int(32|64) s?fixed(32|64)`)

func (t *table) canBind(i int, f *field) bool {
	s := t.pattern[i]
	if f.oneof != "" || f.name == "string" || f.name == "append_key" || s.given && s.name != f.name {
		return false
	}
	return f.typ == "string" && s.kind != keyenc.KindInt64 || integerType.MatchString(f.typ) && t.isDecimal(i)
}

func (t *table) isDecimal(i int) bool {
	return !t.pattern[i].tail && every(t.rows, func(r *row) bool {
		n, err := strconv.ParseInt(r.tokens[i], 10, 64)
		return err == nil && strconv.FormatInt(n, 10) == r.tokens[i]
	})
}

// variableType returns int64 for numbers that are evidently not padded. After the months 10, 11 and 12 comes 01, and
// after the patch 3 comes 4-rc1.
func (t *table) variableType(i int) string {
	if t.pattern[i].kind == keyenc.KindInt64 {
		return "int64"
	}
	width := len(t.rows[0].tokens[i])
	padded := width > 1 && every(t.rows, func(r *row) bool { return len(r.tokens[i]) == width })
	if name := t.pattern[i].name; t.isDecimal(i) && (!padded || strings.HasPrefix(name, "octet")) && name != "patch" {
		return "int64"
	}
	return "string"
}

var (
	tokenNames = []struct {
		tokens *regexp.Regexp
		name   string
	}{
		{environment, "env"}, {region, "region"}, {locale, "locale"}, {date, "date"}, {whole(`v\d+([-_]\d+)*`), "version"},
		{whole(`\d{1,3}([-_]\d{1,3}){3}`), "ip"}, {whole(`[0-9a-f]{2}(-[0-9a-f]{2}){5}`), "mac"}, {whole(`a aaaa cname mx txt ns srv`), "type"},
	}
	nextUnit = map[string]string{"year": "month", "month": "day", "day": "hour", "date": "hour"}
	twoDigit = whole(`[0-3]?\d`)
	numbered = regexp.MustCompile(`^([a-z]{3,})[-_]?\d+$`)
)

// variableName guesses a name from the variable's tokens and neighbors.
func (t *table) variableName(i int) string {
	are := func(i int, match func(string) bool) bool {
		return i < len(t.pattern) && most(t.rows, func(r *row) bool { return match(r.tokens[i]) })
	}
	before, last := t.pattern[:i].last(), i == len(t.pattern)-1
	if t.pattern[i].tail {
		return "path"
	}
	for _, n := range tokenNames {
		if are(i, n.tokens.MatchString) && len(t.rows) > 1 {
			return n.name
		}
	}
	stem := numbered.FindStringSubmatch(t.rows[0].tokens[i])
	switch {
	case are(i, year.MatchString) && are(i+1, twoDigit.MatchString):
		return "year"
	case nextUnit[before.name] != "" && are(i, twoDigit.MatchString):
		return nextUnit[before.name]
	case before.name == "octet4" && are(i, digits.MatchString):
		return "port"
	case !last && stem != nil && are(i, func(token string) bool { return strings.HasPrefix(token, stem[1]) }):
		return stem[1]
	case !last && before.literal != "" && (t.pattern[i+1].literal != "" || owner.MatchString(before.literal)):
		return singular(snake(before.literal))
	case are(i, isValue) && (last || !are(len(t.pattern)-1, isValue)):
		return "id"
	case !last && t.pattern[i+1].name != "version" && t.pattern[i+1].name != "major":
		if before.name == "group" {
			return "subgroup"
		}
		return "group"
	}
	return "name"
}
