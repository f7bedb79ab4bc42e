package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/sys/typo"
)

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
	if i := slices.Index(names, typo.Nearest(word, names)); i >= 0 {
		return verbs[i]
	}
	return nil
}
