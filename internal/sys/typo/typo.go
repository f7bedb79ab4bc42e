// Package typo finds the name for a "did you mean".
package typo

import (
	"cmp"
	"strings"

	"github.com/hbollon/go-edlib"
)

// minPart is the length from which a word is taken for a part of a longer name, as desc is for describe.
const minPart = 4

// Nearest returns the name that word probably means, or "". It ignores case. It prefers a name that is at most one edit
// away, then the only one that differs by leading or trailing words (node_id for node), then one that is a few edits
// away, and then the only one that contains word.
func Nearest(word string, names []string) string {
	if word == "" {
		return ""
	}
	word = strings.ToLower(word)
	closest, edits := fewestEdits(word, names)
	if closest != "" && edits <= 1 {
		return closest
	}
	sharesWords := func(name string) bool { return hasWords(name, word) || hasWords(word, name) }
	hasPart := func(name string) bool { return len(word) >= minPart && strings.Contains(name, word) }
	return cmp.Or(only(names, sharesWords), closest, only(names, hasPart))
}

// fewestEdits returns the first of the names that are closest to word. It allows one edit for every three letters.
func fewestEdits(word string, names []string) (closest string, edits int) {
	for _, name := range names {
		shorter, longer := min(len(word), len(name)), max(len(word), len(name))
		limit := min((shorter+2)/3, len(word)-1)
		if longer-shorter > limit { // this also bounds the work for a long word
			continue
		}
		d := edlib.OSADamerauLevenshteinDistance(word, strings.ToLower(name)) // a swap of neighbours is one edit
		if d <= limit && (closest == "" || d < edits) {
			closest, edits = name, d
		}
	}
	return closest, edits
}

func hasWords(name, words string) bool { return strings.Contains("_"+name+"_", "_"+words+"_") }

// only returns the name whose lower case matches, or "" if none or several do.
func only(names []string, matches func(name string) bool) (found string) {
	for _, name := range names {
		if !matches(strings.ToLower(name)) {
			continue
		}
		if found != "" && found != name {
			return ""
		}
		found = name
	}
	return found
}
