package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// parseExample checks the flags and arguments of a command line without running it.
func parseExample(line string) error {
	words := shellWord.FindAllString(line, -1)
	for i, word := range words {
		words[i] = strings.Trim(word, "'")
	}
	c, args, err := new(program).root().Find(words[1:])
	if err != nil {
		return err
	}
	if err := c.ParseFlags(args); err != nil {
		return err
	}
	return errors.Join(c.ValidateArgs(c.Flags().Args()), c.ValidateRequiredFlags(), c.ValidateFlagGroups())
}

func TestHelpHasValidExamples(t *testing.T) {
	var check func(*cobra.Command)
	check = func(c *cobra.Command) {
		path := c.CommandPath()
		help := run(t, nil, append(strings.Fields(path)[1:], "--help")...).out
		if len(examples[path]) == 0 {
			t.Errorf("%s has no example", path)
		}
		for _, line := range examples[path] {
			if line == "" || strings.HasPrefix(line, "#") {
				continue
			}
			if !strings.HasPrefix(line, path+" ") || !strings.Contains(help, line) {
				t.Errorf("%q is not an example in the help of %s:\n%s", line, path, help)
			}
			if err := parseExample(line); err != nil {
				t.Errorf("%s: %v", line, err)
			}
		}
		for _, verb := range c.Commands() {
			if !c.HasParent() && verb.GroupID == "" {
				t.Errorf("%s is in no group", verb.CommandPath())
			}
			check(verb)
		}
	}
	check(new(program).root())

	for _, bad := range []string{"fold nothing", "fold bucket nothing", "fold token", "fold token a --nothing", "fold status a --wait soon"} {
		if parseExample(bad) == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
