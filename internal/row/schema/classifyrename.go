package schema

import (
	"slices"
	"strings"
)

// renamedVars returns the new name of each key variable that has one, if the two patterns differ in nothing else. A
// variable that moved to another place is not renamed.
func renamedVars(before, after recordLines) map[string]string {
	was, oldFlaws := parsePattern(before.values[lineKey])
	is, newFlaws := parsePattern(after.values[lineKey])
	if len(oldFlaws)+len(newFlaws) > 0 || len(was) != len(is) {
		return nil
	}
	names := map[string]string{}
	for i, a := range was {
		switch b := is[i]; {
		case a.literal != b.literal || a.tail != b.tail:
			return nil
		case a.variable == b.variable:
		case before.has(lineVar+b.variable) || after.has(lineVar+a.variable):
			return nil
		default:
			names[a.variable] = b.variable
		}
	}
	return names
}

// classifyRename classifies a key pattern in which only the names of variables changed. Keys don't contain those, so what
// matters is whether each variable still belongs to the same field.
func classifyRename(before, after recordLines, names map[string]string) LineChange {
	l := LineChange{Name: lineKey, Old: before.values[lineKey], New: after.values[lineKey], InOld: true, InNew: true,
		Reason: "only names of variables changed, and keys don't contain them"}
	var otherField, unchecked bool
	for was, is := range names {
		switch {
		case slices.Contains(strings.Fields(before.values[lineKeyOnly]), was):
		case len(before.types) == 0 || len(after.types) == 0:
			unchecked, otherField = true, otherField || after.path(was) != nil
		case !slices.EqualFunc(before.path(was), after.path(is), func(f, g *member) bool { return f.number == g.number }):
			otherField = true
		}
	}
	switch {
	case otherField:
		l.Class, l.Reason = Breaking, "the keys in the bucket were made from another field"
	case unchecked && (len(after.types) == 0 || before.reads("PROTOJSON") && after.values["bind"] != "FILL"):
		l.Class, l.Reason = Breaking, "a key field has another name, and there is no record of the old fields to check the values against"
		l.fix = "start once with the old schema, which records its fields, and then with the new one"
	case unchecked:
		l.Class, l.Reason = Refold, "a key field has another name, so the values are checked against their keys"
	}
	return l
}

// renamed returns the lines with another key pattern, and with new names for its variables.
func (r recordLines) renamed(key string, names map[string]string) recordLines {
	rename := func(text string, from int) string {
		words := strings.Fields(text)
		for i := from; i < len(words); i++ {
			if name, ok := names[words[i]]; ok {
				words[i] = name
			}
		}
		return strings.Join(words, " ")
	}
	out := recordLines{values: map[string]string{}, twice: r.twice, types: r.types}
	for _, name := range r.names {
		value := r.values[name]
		switch {
		case name == lineKey:
			value = key
		case name == lineKeyOnly || name == lineExplicitESC:
			value = rename(value, 0)
		case strings.HasPrefix(name, lineVar) || strings.HasPrefix(name, lineName):
			name = rename(name, strings.Count(name, " "))
		}
		out.names, out.values[name] = append(out.names, name), value
	}
	return out
}

// classifyVar classifies another type or encoding of a key variable. Its line is a type, an enum's name or a spelling, and
// an encoding.
func (l *LineChange) classifyVar(before, after recordLines) {
	l.Class, l.Reason = Breaking, "the variable's tokens in existing keys would be misread"
	was, is := strings.Fields(l.Old), strings.Fields(l.New)
	if len(was) < 2 || len(is) < 2 {
		return
	}
	if was[0] == is[0] && min(len(was), len(is)) == 2 && isSpelled(was) != isSpelled(is) {
		l.classifySpelling(was, is, after.values["bucket"])
		return
	}
	if was[len(was)-1] != is[len(is)-1] {
		return
	}
	l.Reason = "the variable has another type"
	switch olds, news := before.types[was[1]], after.types[is[1]]; {
	case len(olds) > 0 && len(news) > 0:
		lost := olds.find(func(v *member) bool {
			w := news.byName(v.name)
			return news.byNumber(v.number) == nil || w != nil && w.number != v.number
		})
		if lost == nil {
			l.Class, l.Reason = Safe, "the enum has another name and keeps its numbers"
		}
	case strings.HasSuffix(was[0], "32") && strings.Replace(was[0], "32", "64", 1) == is[0] && is[1] != "HEX":
		l.Class, l.Reason = Refold, "the wider integer accepts all existing tokens, and more"
	}
}

// classifyMessage classifies another name of the table's message or of its package. Neither keys nor values contain it,
// and the fields are compared in any case.
func (l *LineChange) classifyMessage(before, after recordLines) {
	isIndex := func(name string) bool { return strings.HasPrefix(name, lineIndex) }
	switch {
	case len(before.types) == 0 || len(after.types) == 0:
		l.Class, l.Reason = Refold, "the message has another name, and there is no record of its fields to compare"
	case slices.ContainsFunc(after.names, isIndex):
		l.Class, l.Reason = Reindex, "the message has another name, so its indexes have to be rebuilt"
	default:
		l.Class, l.Reason = Safe, "the message has another name, which keys and values don't contain"
	}
}
