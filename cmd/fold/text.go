package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime"
)

// printExplanation prints what a fold would do, and why.
func printExplanation(w io.Writer, dir string, x *runtime.Explanation, width int) {
	cursor := fmt.Sprint(x.Cursor)
	if x.Cursor == 0 {
		cursor = "none"
	}
	scope := ""
	if x.Scope != runtime.AllKeys().String() {
		scope = fmt.Sprintf(", scope %s", x.Scope)
	}
	fmt.Fprintf(w, "The node in %s of bucket %q%s %s.\n\n", dir, x.Bucket, scope, verdictText(x))
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "cursor:\t%s\n", cursor+evictionNote(x))
	fmt.Fprintf(t, "log:\trevisions %d to %d\n", x.First, x.Last)
	cli.Line(t, "cause", x.Cause)
	cli.Line(t, "reason", x.Reason)
	if r := x.Repair; r != nil {
		cli.Line(t, "plan", r.Plan)
		cli.Line(t, "artifact", r.Artifact)
	}
	if x.Verdict == runtime.WouldRepair {
		cli.Line(t, "changes", changes(x.Repair))
		cli.Line(t, "such as", strings.Join(x.Repair.Examples, ", "))
		cli.Line(t, "unconfirmed", unlessZero(x.Repair.Unconfirmed, "row", "rows"))
		cli.Line(t, "then", thenText(x.Repair))
	}
	if x.Refusal != nil {
		cli.Line(t, "refusal", x.Refusal.Error)
		cli.Line(t, "hint", x.Refusal.Hint)
	}
	cli.Line(t, "pending audit", auditText(x.Owed))
	cli.Line(t, "audit after start", auditText(x.ThenOwed))
	if x.MayOwe {
		cli.Line(t, "possible audit", "if the node finds revisions missing after the cursor")
	}
	printAudit(t, x.Audit)
	_ = t.Flush() // to a buffer
	if x.Repair != nil {
		printDecisions(w, x.Repair, width)
	}
	if x.Audit != nil && x.Audit.Report != nil {
		printDecisions(w, x.Audit.Report, width)
	}
}

func evictionNote(x *runtime.Explanation) string {
	if x.SeenEvicting {
		return ", and the bucket may have evicted current values"
	}
	return ""
}

func verdictText(x *runtime.Explanation) string {
	switch x.Verdict {
	case runtime.WouldResume:
		return "would resume"
	case runtime.WouldBegin:
		return "would start by reading all current values"
	case runtime.WouldRepair:
		return "would repair itself"
	}
	return "would refuse to repair, and keep serving its rows"
}

func changes(r *runtime.RepairReport) string {
	return fmt.Sprintf("%s and %s, of %s; %s listed", plural(r.Deleted, "delete"), plural(r.Put, "put"), plural(r.Rows, "row"), plural(r.Listed, "key"))
}

func thenText(r *runtime.RepairReport) string {
	switch r.Plan {
	case "restore":
		return "resume from revision " + r.NewCursor
	case "continue":
		return "re-read all current values; a node of fold.Open also asks its peers for the evicted rows, " +
			"and with fold.Artifacts it first tries the newest artifact"
	}
	return "re-read all current values"
}

func auditText(o *runtime.PendingAudit) string {
	if o == nil {
		return ""
	}
	return fmt.Sprintf("%s, up to revision %d", o.Why, o.UpTo)
}

func printAudit(w io.Writer, a *runtime.ExplainedAudit) {
	if a == nil {
		return
	}
	text := map[runtime.AuditVerdict]string{
		runtime.AuditNone: "none pending", runtime.AuditUnproven: "the listing may be incomplete, so only a peer's rows or fold confirm clear it",
		runtime.AuditBehind:      a.Reason,
		runtime.AuditContradicts: "the node and the bucket contradict each other: " + a.Reason,
	}[a.Verdict]
	if a.Verdict == runtime.AuditSettles {
		text = "would succeed: " + changes(a.Report)
	}
	cli.Line(w, "audit", text)
	if a.Report != nil {
		cli.Line(w, "such as", strings.Join(a.Report.Examples, ", "))
	}
}

// printDecisions prints each decision of a repair with its inputs.
func printDecisions(w io.Writer, r *runtime.RepairReport, width int) {
	if len(r.Decisions) == 0 {
		return
	}
	fmt.Fprintln(w)
	t := cli.Table{Width: width, Keys: 2}
	t.Add("DECISION", "ANSWER", "BECAUSE")
	for _, d := range r.Decisions {
		var in []string
		for _, name := range slices.Sorted(maps.Keys(d.Inputs)) {
			in = append(in, fmt.Sprintf("%s=%v", name, d.Inputs[name]))
		}
		t.Add(d.Kernel, fmt.Sprint(d.Answer), cli.Cell(strings.Join(in, " ")))
	}
	t.Print(w)
}

// bucketText names the bucket that a store or an artifact records. Those of slipstream record none.
func bucketText(name string) string {
	if name == "" {
		return "an unknown bucket"
	}
	return fmt.Sprintf("bucket %q", name)
}

type integer interface{ ~int | ~int64 | ~uint64 }

// counted returns n and the words that agree with it.
func counted[N integer](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// plural is counted for a noun whose plural ends in an added s.
func plural[N integer](n N, noun string) string { return counted(n, noun, noun+"s") }

// unlessZero is like counted, but returns "" for 0.
func unlessZero[N integer](n N, one, many string) string {
	if n == 0 {
		return ""
	}
	return counted(n, one, many)
}
