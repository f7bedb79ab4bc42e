package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

var updateReference = flag.Bool("update-reference", false, "write the list of commands in docs/reference/fold.md")

// commandTable returns a table with a row of commands for each group of the help.
func commandTable() string {
	var b strings.Builder
	b.WriteString("\n| Task | Commands |\n|---|---|\n")

	root := new(program).root()
	for _, group := range root.Groups() {
		var names []string
		for _, verb := range root.Commands() {
			if verb.GroupID == group.ID {
				names = append(names, "`"+verb.CommandPath()+"`")
			}
		}
		fmt.Fprintf(&b, "| %s | %s |\n", group.ID, strings.Join(names, ", "))
	}
	return b.String()
}

func TestReferenceListsTheHelp(t *testing.T) {
	const page = "../../docs/reference/fold.md"
	const begin = "<!-- make generate writes this table from the help. -->\n"
	const end = "\n<!-- End of the generated table. -->"
	text, err := os.ReadFile(page)
	testkit.Must(t, err)
	before, rest, _ := strings.Cut(string(text), begin)
	_, after, _ := strings.Cut(rest, end)
	want := before + begin + commandTable() + end + after
	if *updateReference {
		testkit.Must(t, os.WriteFile(page, []byte(want), 0o600))
	} else if string(text) != want {
		t.Error("docs/reference/fold.md is out of date; run make generate")
	}
}
