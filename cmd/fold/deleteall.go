package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/natskv"
)

// deleteAllTimeout is the default of --timeout with --all. The usual default then limits only --wait.
const deleteAllTimeout = time.Hour

// deleteAllResult is the output of fold delete --all.
type deleteAllResult struct {
	Bucket string `json:"bucket"`
	Table  string `json:"table"`
	// Rows counts the rows that were found, and Deleted those that are known to be deleted.
	Rows     int     `json:"rows"`
	Deleted  int     `json:"deleted"`
	Purge    bool    `json:"purge"`
	DryRun   bool    `json:"dry_run"`
	Revision uint64  `json:"revision,string,omitempty"`
	Wait     *waited `json:"wait,omitempty"`
}

// deletingAll is one run of fold delete --all.
type deletingAll struct {
	*deleteCommand
	fields  []string
	request plan.RemovalRequest
	// report is nil until there is something to print.
	report *deleteAllResult
}

func (w *deleteCommand) deleteAll(ctx context.Context, fields []string) (err error) {
	d := &deletingAll{deleteCommand: w, fields: fields}
	if d.request, err = d.parse(); err != nil {
		return err
	}
	waitLimit := w.timeout
	if !w.given("timeout") {
		w.timeout = deleteAllTimeout
	}

	err = w.withBucket(ctx, func(ctx context.Context, b *natskv.Bucket, prog *progress) error {
		if !w.wait {
			return d.remove(ctx, b, prog)
		}
		removeAndWait := func(fl *fleet.Fleet, where []fleet.Selector) error {
			if err := d.remove(ctx, b, prog); err != nil {
				return err
			}
			prog.step("waiting for the nodes")
			ctx, cancel := context.WithTimeout(ctx, waitLimit)
			defer cancel()
			w.result.Bucket = b.Name()
			err := w.await(ctx, fl, where)
			d.report.Wait = w.result.Wait
			return err
		}
		nodes := fleetFlags{bucket: b.Name(), where: w.where, demandFlags: w.demands}
		return nodes.beforeWrite(ctx, w.program, w.nodes.conn, waitLimit, removeAndWait)
	})
	if d.report == nil {
		return err
	}
	w.Print(d.report, d.print)
	if err != nil {
		return w.reported(err, codeOf(err))
	}
	return nil
}

// parse checks the flags, and returns what the arguments select.
func (d *deletingAll) parse() (r plan.RemovalRequest, _ error) {
	for _, flag := range []string{"key", "if-revision", "ignore-not-found"} {
		if d.given(flag) {
			return r, cli.Usage("leave one out", "--%s is for one row, and --all for many", flag)
		}
	}
	if d.dryRun && d.wait {
		return r, cli.Usage("leave one out", "a dry run has nothing to wait for")
	}
	s, err := d.table.Select(d.fields)
	if err != nil {
		return r, err
	}
	if len(d.fields) == 0 && !s.Whole() && !d.force && !d.dryRun { // as from an unset variable
		return r, cli.Usage("add "+s.Missing[0]+"=VALUE, or --force to delete every row",
			"without a key field, --all selects the whole table %s", d.table.Name)
	}

	r = plan.RemovalRequest{Table: d.table.Codec, Purge: d.purge, FindOwned: true}
	r.Filter = cmp.Or(s.Filter(), plan.FilterUnder(d.table.Schema, s.Prefix))
	isExact := isFilterExact(r.Filter, s)
	if d.purge && !isExact {
		return r, cli.Usage("give "+s.Missing[0]+" too, or leave out --purge",
			"these fields select no range of the keys %s, so nodes can't erase it", d.table.Schema.Key())
	}
	r.Selects = func(key string) bool { return s.Contains(key) || (isExact && d.all.Malformed(d.table, key)) }
	return r, nil
}

// isFilterExact reports whether a subject filter has wildcards only for what a selection leaves open.
func isFilterExact(filter string, s *tables.Selection) bool {
	return s.Leading || strings.Count(filter, "*")+strings.Count(filter, ">") == len(s.Missing)
}

// remove counts the rows, asks, and deletes them.
func (d *deletingAll) remove(ctx context.Context, b *natskv.Bucket, prog *progress) error {
	origin, err := b.Origin(ctx) // a mirror may be behind
	if err != nil {
		return err
	}
	d.nodes.bucket, d.nodes.writes = origin, true

	prog.step("listing the rows")
	r, err := d.admitted(ctx)
	if err != nil {
		return err
	}
	if r.Rows == 0 {
		cli.WarnOfNoMatch(d.Stderr, d.fields)
	}
	if changes := !d.dryRun && (r.Rows > 0 || d.purge); changes && !d.yes {
		if err := d.confirm(ctx, &changeFlags{}, d.planText(b.Name(), r.Rows), prog); err != nil {
			return err
		}
		if r, err = d.admitted(ctx); err != nil { // the answer may have taken long
			return err
		}
	}

	report := &deleteAllResult{
		Bucket: b.Name(), Table: string(d.table.Schema.Message), Rows: r.Rows, Purge: d.purge, DryRun: d.dryRun,
	}
	if d.dryRun {
		d.report = report
		return nil
	}
	done, err := r.Write(ctx, underFence(origin, d.token), func(done, total int) {
		prog.step(fmt.Sprintf("%d of %s deleted", done, plural(total, "key")))
	})
	if err == nil || done.Written > 0 {
		d.report, report.Deleted, report.Revision = report, done.Rows, done.Last
	}
	if err == nil {
		return nil
	}

	advice := cmp.Or(runtime.Hint(err), "remove the cause") + "; then run the command again, which deletes the rest"
	if errors.Is(err, runtime.ErrFencedOut) || errors.Is(err, runtime.ErrNoFence) {
		advice = tokenHint(origin.Name(), installedToken(err))
	}
	return &cli.Error{Code: codeOf(err), Err: err, Advice: advice}
}

// admitted finds the rows in the bucket and on the nodes, and passes their deletes through the gate.
func (d *deletingAll) admitted(ctx context.Context) (*plan.Removal, error) {
	rows := d.rows()
	if err := rows.checkNotLost(ctx); err != nil {
		return nil, err
	}
	r, err := plan.ListRemoval(ctx, d.nodes.bucket, d.request)
	if err != nil {
		return nil, err
	}
	if r.Owned > 0 && !d.force {
		const hint = "stop their processes, since a live session writes its rows again; " +
			"to delete them anyway, add --force"
		return nil, failure(hint, "sessions own %s; nothing was deleted", d.selected(r.Owned))
	}
	if err := d.addKeptRows(ctx, r); err != nil {
		return nil, err
	}
	return r, rows.admit(ctx, r.Ops(), d.label)
}

// addKeptRows asks the nodes for the rows that the bucket has evicted.
func (d *deletingAll) addKeptRows(ctx context.Context, r *plan.Removal) error {
	mayMissRows := r.MayMissRows() || (d.table.Schema.KeepsEvictedRows() && d.nodes.standing(ctx).KeepsEvicted)
	if !mayMissRows {
		return nil
	}

	isIncomplete := false
	search := kept.Search{Prefixes: []string{r.Prefix()}, UpTo: eviction.UpTo(r.Log)}
	err := search.Run(ctx, d.nodes.keptRows().Ask(d.nodes.bucket, r.Log), func(answer kept.Answer) {
		isIncomplete = isIncomplete || answer.Incomplete
		for _, row := range answer.Rows {
			r.AddKept(row.Key)
		}
	})
	if isUnanswered := errors.Is(err, kept.ErrNoAnswer) || (err == nil && isIncomplete); !isUnanswered {
		return err
	}

	const text = "nodes keep the rows that the bucket has evicted, and no running node has told all of them"
	if d.force || d.dryRun {
		d.printWarning(text + "; such rows are left out")
		return nil
	}
	const hint = "start a node that has these rows, and check that this NATS user has the role writer; " +
		"to delete only the rows that were found, add --force"
	return failure(hint, "%s; nothing was deleted", text)
}

// selected names some rows of the selection.
func (d *deletingAll) selected(rows int) string {
	text := plural(rows, "row") + " of " + d.table.Name
	if len(d.fields) > 0 {
		text += " with " + cli.Cell(strings.Join(d.fields, " "))
	}
	return text
}

func (d *deletingAll) planText(bucket string, rows int) string {
	text := fmt.Sprintf("Bucket %s: %s to delete.\n", bucket, d.selected(rows))
	if d.purge {
		text += "Nodes will erase all earlier values, also of rows that are gone already. This can't be reverted.\n"
	}
	return text
}

func (d *deletingAll) print(out io.Writer) {
	r := d.report
	if r.DryRun {
		fmt.Fprint(out, d.planText(r.Bucket, r.Rows))
		fmt.Fprintln(out, "Nothing was changed.")
		return
	}

	verb := "deleted"
	if r.Purge {
		verb = "purged"
	}
	fmt.Fprint(out, d.selected(r.Deleted), " ", verb)
	if r.Revision != 0 {
		fmt.Fprintf(out, " at revision %d", r.Revision)
	}
	fmt.Fprintln(out)
	if r.Wait != nil {
		r.Wait.print(out)
	}
}
