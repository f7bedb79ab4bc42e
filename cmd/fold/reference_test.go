package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/testkit"
)

var updateReference = flag.Bool("update-reference", false, "write the list of commands in docs/reference/fold.md")

// commandTables returns a table of the commands in each group of the help.
func commandTables() string {
	var b strings.Builder
	var advanced []*cobra.Command
	var addRows func(*cobra.Command)
	addRows = func(c *cobra.Command) {
		for _, verb := range c.Commands() {
			if verb.GroupID == "Advanced" {
				advanced = append(advanced, verb)
			} else {
				addRows(verb)
			}
		}
		if c.HasSubCommands() {
			return
		}
		timeout := ""
		if f := c.Flag("timeout"); f != nil {
			timeout = strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(f.DefValue)
		}
		fmt.Fprintf(&b, "| `%s %s` | %s | %s |\n", c.Parent().CommandPath(), strings.ReplaceAll(c.Use, "|", `\|`), c.Short, timeout)
	}
	root := new(program).root()
	for _, group := range root.Groups() {
		fmt.Fprintf(&b, "\n| %s | Purpose | Default `--timeout` |\n|---|---|---|\n", group.ID)
		for _, verb := range root.Commands() {
			if verb.GroupID == group.ID {
				addRows(verb)
			}
		}
	}
	for _, verb := range advanced { // the last table is that of the advanced commands
		addRows(verb)
	}
	return b.String()
}

func TestReferenceListsTheHelp(t *testing.T) {
	const page, begin, end = "../../docs/reference/fold.md", "<!-- make generate writes these tables from the help. -->\n", "\n<!-- End of the generated tables. -->"
	text, err := os.ReadFile(page)
	testkit.Must(t, err)
	before, rest, _ := strings.Cut(string(text), begin)
	_, after, _ := strings.Cut(rest, end)
	want := before + begin + commandTables() + end + after
	if *updateReference {
		testkit.Must(t, os.WriteFile(page, []byte(want), 0o600))
	} else if string(text) != want {
		t.Error("docs/reference/fold.md is out of date; run make generate")
	}
}
