package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// Nearest returns the name that word is probably a misspelling of, or "". It prefers one that is a single slip away.
// Otherwise it compares their pairs of adjacent letters.
func Nearest(word string, names []string) (best string) {
	for _, name := range names {
		if strings.EqualFold(word, name) {
			return name
		}
		if best == "" && oneSlipApart(strings.ToLower(word), strings.ToLower(name)) {
			best = name
		}
	}
	if best != "" {
		return best
	}
	given := "^" + strings.ToLower(word) + "$"
	bestShare := 0.39
	for _, name := range names {
		known := "^" + strings.ToLower(name) + "$"
		common := 0
		for i := range len(known) - 1 {
			if strings.Contains(given, known[i:i+2]) {
				common++
			}
		}
		if share := float64(common) / float64(max(len(given), len(known))-1); share > bestShare {
			best, bestShare = name, share
		}
	}
	return best
}

// oneSlipApart reports whether two words differ by one added or changed letter, or by two swapped ones.
func oneSlipApart(a, b string) bool {
	if len(a) < len(b) {
		a, b = b, a
	}
	if len(a) < 3 { // most words of this length are one letter apart
		return len(a) == 2 && b == a[1:]+a[:1]
	}
	for b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if len(a) != len(b) {
		return a[1:] == b
	}
	return len(a) <= 1 || a[1:] == b[1:] || a[0] == b[1] && a[1] == b[0] && a[2:] == b[2:]
}

// synonyms has the names that other commands give to the same verb.
var synonyms = [][]string{{"get", "list", "ls"}, {"delete", "remove", "rm"}, {"put", "set"}}

// nearestVerb returns the verb below c that word probably means, or nil.
func nearestVerb(c *cobra.Command, word string) *cobra.Command {
	var verbs, deeper []*cobra.Command
	for _, verb := range c.Commands() {
		if verb.IsAvailableCommand() || verb.Name() == "help" {
			verbs, deeper = append(verbs, verb), append(deeper, verb.Commands()...)
		}
	}
	for _, verb := range verbs {
		if slices.ContainsFunc(synonyms, func(names []string) bool { return slices.Contains(names, word) && slices.Contains(names, verb.Name()) }) {
			return verb
		}
	}
	verbs = append(verbs, deeper...)
	var names []string
	for _, verb := range verbs {
		names = append(names, verb.Name())
	}
	if i := slices.Index(names, Nearest(word, names)); i >= 0 {
		return verbs[i]
	}
	return nil
}
