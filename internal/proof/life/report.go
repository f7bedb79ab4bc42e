package life

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/typedfold/fold/internal/proof/life/judge"
)

// Report is the outcome of a life.
type Report struct {
	Options
	// Dir has the logs, records and stores of a life that failed.
	Dir string
	// Err is why the life was cut short: a process ended by itself, or an event did not come to its end.
	Err error
	// Results has the checks of the records.
	Results []judge.Result
	// Unsettled is what was still wrong when the time after the last event was up.
	Unsettled    []string
	SettledAfter time.Duration
}

// Failed reports whether anything was wrong, or a check had no case.
func (r *Report) Failed() bool {
	return r.Err != nil || len(r.Unsettled) > 0 || slices.ContainsFunc(r.Results, func(result judge.Result) bool {
		return len(result.Findings) > 0 || result.Cases == 0
	})
}

// String has a line for each check, and then what was wrong.
func (r *Report) String() string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "GUARANTEE\tCHECK\tCASES\tWRONG")
	for _, result := range r.Results {
		fmt.Fprintf(table, "%s\t%s\t%d\t%d\n", result.Subject, result.Claim, result.Cases, len(result.Findings))
	}
	_ = table.Flush() // a Builder does not fail
	text.WriteString("\n")

	for _, result := range r.Results {
		title := result.Subject + ", " + result.Claim
		writeFindings(&text, title, result.Findings)
		if result.Cases == 0 {
			fmt.Fprintf(&text, "%s: no case, so nothing was shown\n", title)
		}
	}
	writeFindings(&text, fmt.Sprintf("%v after the last event", r.Settle), r.Unsettled)
	if r.Err != nil {
		fmt.Fprintf(&text, "cut short: %v\n", r.Err)
	}
	if r.Failed() {
		fmt.Fprintf(&text, "FAILED; the logs and records are in %s\nreplay: make life SEED=%d TIME=%v\n", r.Dir, r.Seed, r.Time)
	} else {
		fmt.Fprintf(&text, "ok: seed %d, settled %v after the last event\n", r.Seed, r.SettledAfter.Round(time.Second))
	}
	return text.String()
}

func writeFindings(text *strings.Builder, title string, findings []string) {
	const most = 5
	if len(findings) == 0 {
		return
	}
	fmt.Fprintf(text, "%s:\n", title)
	for _, finding := range findings[:min(len(findings), most)] {
		fmt.Fprintf(text, "  %s\n", finding)
	}
	if len(findings) > most {
		fmt.Fprintf(text, "  and %d more\n", len(findings)-most)
	}
}
