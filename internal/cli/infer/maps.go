package infer

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

var (
	mapKey   = whole(`\d.* .*[./:].* .+@.+ .*-\d+ .*\d{3}.* [0-9a-f]{12,}`)
	codeWord = regexp.MustCompile(`^[A-Z]{2,3}$`) // of a country or currency
	// randomKey matches what follows the prefix of IDs such as cus_Nf8xK2, in which digits and letters alternate.
	randomKey = regexp.MustCompile(`\d[A-Za-z]+\d[^_]*$|^[A-Z0-9]{20,}$|[a-z][A-Z]{2}[a-z].*\d[A-Za-z]`)
)

func isMapKey(name string) bool {
	return mapKey.MatchString(name) || randomKey.MatchString(name) && !digitWord.MatchString(name) ||
		locale.MatchString(name) || region.MatchString(name) || environment.MatchString(name)
}

// idsOf returns the texts that identify something in a bucket: the values of members such as id and host_id, and the key
// tokens that look like data.
func idsOf(rows []*row) map[string]bool {
	ids, isID := map[string]bool{}, map[string]bool{}
	var walk func(v any, name string)
	walk = func(v any, name string) {
		switch v := v.(type) {
		case object:
			for _, m := range v {
				walk(m.value, m.name)
			}
		case []any:
			for _, element := range v {
				walk(element, name)
			}
		case string:
			if _, ok := isID[name]; !ok {
				isID[name] = ownID.MatchString(snake(name))
			}
			if isID[name] {
				ids[v] = true
			}
		}
	}
	for _, r := range rows {
		walk(r.json, "")
		for _, token := range r.tokens {
			if isValue(token) {
				ids[token] = true
			}
		}
	}
	return ids
}

// isMap reports whether the names in the objects of a field are data, so that later values will have others.
func (c columns) isMap(field string, ids map[string]bool) bool {
	if len(c.names) == 0 || len(c.names) > maxFields || mapField.MatchString(field) || most(c.names, isMapKey) ||
		slices.ContainsFunc(c.names, func(name string) bool { return name == "" || name[0] == '[' || strings.Contains(name, "\x00") }) { // not allowed as json_name
		return true
	}
	kinds := kindsIn(c.all())
	if kinds&(kinds-1) != 0 {
		return false
	}
	if most(c.names, c.repeatsName) || every(c.names, func(name string) bool { return ids[name] }) {
		return true
	}
	if c.holdsRecords() && (isPlural(field) || c.vary()) {
		return true
	}
	return openField.MatchString(field) && kinds == kindString || len(c.names) >= 3 && (every(c.names, codeWord.MatchString) || c.vary())
}

// mayBeMap reports whether objects that isMap takes for messages could as well be maps with few entries.
func (c columns) mayBeMap(field string) bool {
	kinds := kindsIn(c.all())
	unusual := func(name string) bool {
		return !digitWord.MatchString(name) && strings.ContainsFunc(name, func(r rune) bool { return r == '-' || r == ' ' || unicode.IsDigit(r) }) ||
			codeWord.MatchString(name)
	}
	if kinds&(kinds-1) != 0 { // as with the variations of flags, each of which has its own type
		return isPlural(field) && len(c.names) > 1 && c.vary()
	}
	return isPlural(field) || every(c.names, unusual) || c.holdsRecords() || len(c.names) > 1 && c.vary() ||
		len(c.names) == 1 && kinds&(kindObject|kindArray) != 0 && !isPlural(snake(c.names[0]))
}

// vary reports whether most names are in few objects, and none is in nearly all.
func (c columns) vary() bool {
	rare := func(name string) bool { return 2*len(c.values[name]) <= c.objects }
	fixed := func(name string) bool { return 10*len(c.values[name]) >= 9*c.objects }
	return most(c.names, rare) && !slices.ContainsFunc(c.names, fixed)
}

// repeatsName reports whether the objects under a name have it as a value, as in {"web": {"id": "web"}}.
func (c columns) repeatsName(name string) bool {
	return every(c.values[name], func(v any) bool {
		o, _ := v.(object)
		return slices.ContainsFunc(o, func(m member) bool { text, _ := m.value.(string); return text == name })
	})
}

// holdsRecords reports whether there are several names, under which the objects have mostly the same members.
func (c columns) holdsRecords() bool {
	all := c.all()
	inner := columnsOf(all)
	return len(c.names) > 1 && kindsIn(all) == kindObject &&
		most(inner.names, func(name string) bool { return len(inner.values[name]) == inner.objects })
}

func isPlural(name string) bool { return singular(name) != name && !groupField.MatchString(name) }

// noteDoubts names the messages of the table that may be maps.
func (t *table) noteDoubts() {
	const shown = 5
	var doubts []string
	var walk func(m *message, path string)
	walk = func(m *message, path string) {
		if m.mayBeMap {
			doubts = append(doubts, path)
		}
		for _, inner := range m.nested {
			walk(inner, path+"."+inner.name)
		}
	}
	walk(t.message, t.message.name)
	if len(doubts) == 0 {
		return
	}
	if len(doubts) > shown {
		doubts = append(doubts[:shown], fmt.Sprintf("%d more", len(doubts)-shown))
	}
	t.note("the fields of %s may be the keys of a map; if later values can have other names, use a map<string, …>, or rows will lack them",
		strings.Join(doubts, ", "))
}
