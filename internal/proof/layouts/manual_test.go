package layouts

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

const manualFile = "docs/reference/servers.md"

// outcome is the word in a cell of the manual's table.
type outcome string

const (
	works       outcome = "Yes"
	refused     outcome = "Refused"
	fails       outcome = "Fails"
	waits       outcome = "Waits"
	unsupported outcome = "No" // the step is not tried
)

// matches reports whether err is what the manual means by the word.
func (o outcome) matches(err error) bool {
	var exit *exec.ExitError
	switch {
	case errors.Is(err, fold.ErrOutcomeUnknown):
		return false
	case o == refused:
		return errors.Is(err, kv.ErrUnsupported)
	case o == fails:
		commandFailed := errors.As(err, &exit) && (exit.ExitCode() == 1 || exit.ExitCode() == 3)
		return commandFailed || errors.Is(err, fold.ErrNotWritten)
	case o == waits:
		return errors.Is(err, context.DeadlineExceeded)
	}
	return err == nil
}

// manual is the table "What works where", by row and column.
type manual map[string]map[string]string

// readManual fails unless the table has exactly the rows of the steps and the columns of the layouts.
func readManual(t *testing.T) manual {
	_, text, _ := strings.Cut(string(testkit.Value(os.ReadFile(root+"/"+manualFile))), "## What works where\n")
	_, text, _ = strings.Cut(text, "\n|")
	text, _, _ = strings.Cut(text, "\n\n")
	var lines [][]string
	for line := range strings.Lines(text) {
		lines = append(lines, strings.Split(strings.Trim(line, "| \n"), " | "))
	}
	if len(lines) < 3 {
		t.Fatalf("%s has no table under the heading What works where", manualFile)
	}
	m, head := manual{}, lines[0]
	for _, cells := range lines[2:] {
		if len(cells) != len(head) || !slices.ContainsFunc(steps, func(s step) bool { return s.row == cells[0] }) {
			t.Fatalf("%s: the row %q needs %d cells, and a step that checks it", manualFile, cells, len(head))
		}
		m[cells[0]] = map[string]string{}
		for i, column := range head {
			m[cells[0]][column] = cells[i]
		}
	}
	for _, column := range head[2:] {
		if !slices.ContainsFunc(layouts, func(l layout) bool { return l.column == column }) {
			t.Fatalf("%s: no layout checks the column %q", manualFile, column)
		}
	}
	words := []outcome{works, refused, fails, waits, unsupported}
	for _, l := range layouts {
		for _, s := range steps {
			if got := outcome(m[s.row][l.column]); !slices.Contains(words, got) {
				t.Fatalf("%s: row %q has %q in column %q, want one of %q", manualFile, s.row, got, l.column, words)
			}
		}
	}
	return m
}

// outcome returns what the manual promises for a step in a layout.
func (m manual) outcome(l layout, s step) outcome {
	have, need := numbers(string(cmp.Or(l.version, natstest.Newest))), numbers(m[s.row]["Server"])
	if slices.Compare(have, need) < 0 {
		return refused
	}
	return outcome(m[s.row][l.column])
}

func numbers(version string) (all []int) {
	for part := range strings.SplitSeq(version, ".") {
		all = append(all, testkit.Value(strconv.Atoi(part)))
	}
	return all
}
