package infer

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/typedfold/fold/internal/cli"
)

const shownMisfits = 20

// Report returns the tables, notes and first misfits as text for a terminal.
func (r *Result) Report() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "TABLE\tPATTERN\tVALUES\tKEYS\tDON'T FIT")
	for _, t := range r.Tables {
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\n", t.Message, t.Pattern, t.Codec, t.Keys, t.Misfits)
	}
	if len(r.Misfits) > 0 {
		fmt.Fprintln(w, "\nKEY\tWHY IT DOES NOT FIT")
	}
	for i, m := range r.Misfits {
		if i == shownMisfits {
			fmt.Fprintf(w, "and %d more, which --json lists\n", len(r.Misfits)-i)
			break
		}
		fmt.Fprintf(w, "%.200s\t%s\n", cli.Quote(m.Key), cli.Cell(m.Reason))
	}
	fmt.Fprintln(w)
	for _, note := range r.Notes {
		fmt.Fprintln(w, "note:", note)
	}
	fmt.Fprintf(w, "%d of %d keys fit.", r.Sampled-len(r.Misfits), r.Sampled)
	if r.Sampled < r.Read {
		fmt.Fprintf(w, " They are a sample of %d; raise --sample to check more.", r.Read)
	}
	_ = w.Flush() // a Builder does not fail
	return b.String() + "\n"
}

func isOrAre(n int) string {
	if n == 1 {
		return "is"
	}
	return "are"
}
