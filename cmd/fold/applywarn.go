package main

import (
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/row/pattern"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/schema"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// warn prints a warning, and adds it to the result.
func (a *applying) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	a.result.Warnings = append(a.result.Warnings, text)
	if !a.JSON {
		fmt.Fprintln(a.Stderr, "fold: warning:", cli.EscapeLines(text))
	}
}

// warnOfExtraFields reports the rows that keep more than the files say.
func (a *applying) warnOfExtraFields() {
	if keys := a.plan.Extra; len(keys) > 0 {
		a.warn("fields that the schema lacks stay in %s, and nodes with another schema serve them: %s; to clear them, write each row again, as in: %s",
			plural(len(keys), "row"), fit(keys, 400), a.rewriteCommand(keys[0]))
	}
	if keys := a.plan.Shared; len(keys) > 0 {
		a.warn("JSON members that the schema lacks stay in %s: %s; if no other program owns them, write each row again, as in: %s",
			plural(len(keys), "row"), fit(keys, 400), a.rewriteCommand(keys[0]))
	}
}

// rewriteCommand returns the command that writes a wanted row with only the fields of the schema. It keeps the status, and
// fails if the row is written meanwhile.
func (a *applying) rewriteCommand(key string) string {
	for _, t := range a.in.tables {
		if t.Schema.Accepts(key) {
			return a.commandLine(slices.Concat([]string{"get"}, rowArgs(t, key), []string{"--revisions"})...) + " | " + a.commandLine("put", t.Name, "-f", "-")
		}
	}
	return ""
}

// warnOfInvalidRows reports the rows that nodes reject, or would.
func (a *applying) warnOfInvalidRows() {
	if keys := a.plan.Invalid; len(keys) > 0 {
		a.warn("nodes reject %s: %s; fold get shows the errors", plural(len(keys), "unchanged row"), fit(keys, 400))
	}
	for _, row := range a.in.needForce {
		a.warn("%s", row)
	}
}

// warnOfEvictedRows reports the pruned prefixes and the deletes for which nodes may have rows that the bucket lacks.
func (a *applying) warnOfEvictedRows() {
	evicts := a.plan.Log.Retention.EvictsCurrentValues
	for i, prefix := range a.in.request.Prune {
		if evicts && keepsEvicted(prefix.Table.Schema) {
			a.warn("--prune %q can't see a row that has expired or was evicted from the bucket, and nodes keep such a row; "+
				"to remove one, use fold delete with --ignore-not-found", a.f.prune[i])
		}
	}
	if !evicts || len(a.in.request.Prune) > 0 { // otherwise the deletes are from an undo file
		return
	}
	changed := map[int]bool{}
	for _, c := range a.plan.Changes {
		changed[c.Row] = true
	}
	var absent []string
	for i, row := range a.in.request.Rows {
		kept := func(t *rowcodec.Table) bool { return keepsEvicted(t.Schema) && t.Schema.Accepts(row.Key) }
		if row.Delete && !changed[i] && slices.ContainsFunc(a.in.request.Tables, kept) {
			absent = append(absent, row.Key)
		}
	}
	if len(absent) > 0 {
		a.warn("the bucket lacks %s to delete: %s; nodes keep a row that has expired or was evicted; "+
			"to remove one, use fold delete with --ignore-not-found", plural(len(absent), "row"), fit(absent, 400))
	}
}

// warnOfKeptTTLs reports the rows that get a TTL, and that nodes will serve beyond it.
func (a *applying) warnOfKeptTTLs() {
	var keys []string
	for _, c := range a.plan.Changes {
		if c.New.TTL > 0 && keepsEvicted(c.Table.Schema) {
			keys = append(keys, c.Key)
		}
	}
	if len(keys) > 0 {
		a.warn("%s", keptTTLWarning(keys))
	}
}

// keepsEvicted reports whether nodes go on serving a row of t after its value has left the bucket.
func keepsEvicted(t *schema.Table) bool { return t.OnAgeOut != foldv1.OnAgeOut_ON_AGE_OUT_DROP }

// keptTTLWarning returns the warning for keys that get a TTL in a table that keeps evicted rows.
func keptTTLWarning(keys []string) string {
	return fmt.Sprintf("nodes will go on serving %s after the TTL: %s; to make them drop expired rows, set on_age_out: ON_AGE_OUT_DROP in the table's options",
		plural(len(keys), "row"), fit(keys, 400))
}

// warnOfKeptTTL prints keptTTLWarning, unless there are no keys.
func (p *program) warnOfKeptTTL(keys ...string) {
	if len(keys) > 0 {
		fmt.Fprintln(p.Stderr, "fold: warning:", cli.EscapeLines(keptTTLWarning(keys)))
	}
}

// mappedRangeWarning returns the warning for a row that has the range ::ffff:0:0/96.
func mappedRangeWarning(row string) string {
	return row + ": " + pattern.MappedRangeWarning + "; " + pattern.MappedRangeHint
}
