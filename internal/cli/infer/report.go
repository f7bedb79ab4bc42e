package infer

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/typedfold/fold/internal/cli"
)

const shownMisfits = 20

// Report returns the tables, notes and first misfits as text for a terminal of that width. With 0 nothing is cut.
func (r *Result) Report(width int) string {
	w := new(strings.Builder)
	tables := cli.Table{Width: width, Keys: 1, Favored: []string{"DON'T FIT"}}
	tables.Add("TABLE", "PATTERN", "VALUES", "KEYS", "DON'T FIT")
	for _, t := range r.Tables {
		tables.Add(t.Message, t.Pattern, t.Codec, strconv.Itoa(t.Keys), strconv.Itoa(t.Misfits))
	}
	tables.Print(w)
	if len(r.Misfits) > 0 {
		misfits := cli.Table{Width: width, Keys: 1}
		misfits.Add("KEY", "WHY IT DOES NOT FIT")
		for _, m := range r.Misfits[:min(len(r.Misfits), shownMisfits)] {
			misfits.Add(cli.Quote(m.Key), cli.Cell(m.Reason))
		}
		fmt.Fprintln(w)
		misfits.Print(w)
	}
	if more := len(r.Misfits) - shownMisfits; more > 0 {
		fmt.Fprintf(w, "and %d more, which --json lists\n", more)
	}
	fmt.Fprintln(w)
	for _, note := range r.Notes {
		fmt.Fprintln(w, "note:", note)
	}
	fmt.Fprintf(w, "%d of %d keys fit.", r.Sampled-len(r.Misfits), r.Sampled)
	if r.Sampled < r.Read {
		fmt.Fprintf(w, " They are a sample of %d; raise --sample to check more.", r.Read)
	}
	return w.String() + "\n"
}

func isOrAre(n int) string {
	if n == 1 {
		return "is"
	}
	return "are"
}
