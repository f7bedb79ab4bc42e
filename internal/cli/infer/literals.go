package infer

import (
	"maps"
	"slices"
)

// place holds the keys that begin with one pattern, grouped by their next token.
type place struct {
	i      int // the index of that token
	rows   []*row
	groups map[string][]*row
	tokens []string // the keys of groups, sorted

	first, last   bool // the token begins the keys; it ends all of them
	afterVariable bool
	afterNoun     bool // such as user, which an ID usually follows
	afterSection  bool // such as config, which words usually follow
}

func newPlace(p pattern, rows []*row, groups map[string][]*row) *place {
	i, before := len(p), p.last().literal
	return &place{
		i: i, rows: rows, groups: groups, tokens: slices.Sorted(maps.Keys(groups)),
		first: i == 0, last: every(rows, func(r *row) bool { return len(r.tokens) == i+1 }),
		afterVariable: i > 0 && before == "", afterNoun: noun.MatchString(before), afterSection: section.MatchString(before),
	}
}

// areLiterals reports whether the tokens after p name kinds of rows. If in doubt it returns false, since a variable also
// matches the keys that are written later.
//
// The first case that applies decides. The early ones judge the tokens by how they look, and the later ones by whether the
// values under different tokens differ.
func (s *splitter) areLiterals(p pattern, rows []*row, groups map[string][]*row) bool {
	at := newPlace(p, rows, groups)
	if len(s.tables) > maxTables || !at.fitsPattern() {
		return false
	}
	values, newNouns := most(at.tokens, isValue), at.areNouns() && !at.afterNoun
	switch {
	case s.givenHasLiteralAfter(p) && !values:
		return true
	case at.repeatsField():
		return false
	case at.first && len(at.tokens) == 1:
		return !at.last && (!values || at.tokens[0] == "dev") // short for device
	case values:
		return at.valuesAreKinds()
	case len(at.tokens) == 1:
		return at.onlyWordIsLiteral()
	case newNouns && !at.sharesNext():
		return true
	case at.areSettings(): // they differ in type, and there will be more of them
		return false
	case every(rows, is(kindScalar)):
		return at.scalarsAreKinds()
	case at.last && !at.afterVariable: // one row for each token
		return (at.first || at.afterSection) && at.allDiffer(0.2)
	case at.first || newNouns:
		return at.likelyWordsAreKinds()
	}
	return at.otherWordsAreKinds()
}

// givenHasLiteralAfter reports whether a pattern of the user continues p with a literal.
func (s *splitter) givenHasLiteralAfter(p pattern) bool {
	i := len(p)
	return slices.ContainsFunc(s.given, func(t *table) bool {
		return i < len(t.pattern) && t.pattern[i].literal != "" && t.pattern[:i].overlaps(p)
	})
}

func (at *place) fitsPattern() bool {
	return len(at.tokens) <= maxLiterals && every(at.tokens, func(t string) bool { return canBeLiteral(t, at.i) })
}

// repeatsField reports whether the values hold the token too, in a field that is not one such as kind or type.
func (at *place) repeatsField() bool {
	name, _ := echo(at.rows, at.i, false)
	return name != "" && !kindField.MatchString(snake(name))
}

func (at *place) areNouns() bool { return !at.last && most(at.tokens, noun.MatchString) }

// areSettings reports whether the rows are mostly plain values below a word such as config or prod.
func (at *place) areSettings() bool {
	return most(at.rows, is(kindScalar)) &&
		slices.ContainsFunc(at.rows[0].tokens[:at.i], func(t string) bool { return settingWord.MatchString(t) || environment.MatchString(t) })
}

// rowsEach reports whether there are n rows for each token on average.
func (at *place) rowsEach(n int) bool { return len(at.rows) >= n*len(at.tokens) }

// kinds returns the number of kinds of values among the tokens; see kindsOf.
func (at *place) kinds(limit float64) int { return kindsOf(at.tokens, at.groups, limit) }

// allDiffer reports whether each token has its own kind of values.
func (at *place) allDiffer(limit float64) bool { return at.kinds(limit) == len(at.tokens) }

// mostDiffer reports whether there are several kinds, more than half as many as tokens, which the next token does not explain.
func (at *place) mostDiffer(limit float64) bool {
	kinds := at.kinds(limit)
	return kinds > 1 && 2*kinds > len(at.tokens) && !(at.sharesNext() && at.nextDecides())
}

// valuesAreKinds decides for tokens that look like values. They can be literals only at the start of a key.
func (at *place) valuesAreKinds() bool {
	return at.first && at.rowsEach(2) && !most(at.tokens, generatedID.MatchString) && !at.sharesNext() && at.allDiffer(0.5)
}

// onlyWordIsLiteral decides for a single word, which may be the first of many names.
func (at *place) onlyWordIsLiteral() bool {
	firstOfMany := at.afterNoun || at.last && !at.afterVariable && !at.afterSection
	return !firstOfMany || at.areNouns() || indexWord.MatchString(at.tokens[0])
}

// scalarsAreKinds decides for plain values. Their types say little, so each token needs many rows of one type.
func (at *place) scalarsAreKinds() bool {
	enough := max(5, len(at.tokens))
	if at.first {
		enough = 2
	}
	uniform := most(at.tokens, func(t string) bool { return len(profileOf(at.groups[t])) == 1 })
	return uniform && at.rowsEach(enough) && at.kinds(0.5) > 1
}

// likelyWordsAreKinds decides for nouns and first tokens. A few kinds are enough, unless the same words follow them.
func (at *place) likelyWordsAreKinds() bool {
	if at.sharesNext() {
		return at.mostDiffer(0.55)
	}
	kinds := at.kinds(0.8)
	return kinds > 1 && 4*kinds >= len(at.tokens)
}

// otherWordsAreKinds decides for all other words. With few rows, each must have a kind of its own.
func (at *place) otherWordsAreKinds() bool {
	limit := 0.34
	if at.afterVariable {
		limit = 0.5
	}
	if !at.mostDiffer(limit) {
		return false
	}
	return at.rowsEach(2) || at.allDiffer(limit) && !at.afterNoun && (!at.last || every(at.rows, is(kindObject|kindBinary)))
}

// sharesNext reports whether most keys continue with a word that also follows another token: prod.db and test.db.
func (at *place) sharesNext() bool {
	parents, size, all, shared := map[string]int{}, map[string]int{}, 0, 0
	for _, rows := range at.groups {
		for next, rows := range groupBy(rows, at.i+1) {
			parents[next]++
			size[next] += len(rows)
		}
	}
	for next, n := range size {
		all += n
		if parents[next] > 1 && !isValue(next) {
			shared += n
		}
	}
	return 2*shared > all
}

// nextDecides reports whether the next token predicts the shape of a value better than this one does.
func (at *place) nextDecides() bool {
	longer, _ := partition(at.rows, func(r *row) bool { return len(r.tokens) > at.i+1 })
	spread := func(i int) (sum int) {
		for _, rows := range groupBy(longer, i) {
			sum += len(rows) * len(profileOf(rows))
		}
		return sum
	}
	return spread(at.i+1) < spread(at.i)
}
