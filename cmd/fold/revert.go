package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// revertExamples is how many rows the plan shows. --dry-run shows all.
const revertExamples = 10

// revertResult lists the keys of a revert by what happened to them.
type revertResult struct {
	Source string   `json:"source"`
	Bucket string   `json:"bucket"`
	DryRun bool     `json:"dry_run"`
	Tables []string `json:"tables"`
	Scope  string   `json:"scope"`
	// Cursor is the last revision that the store has, and Head the bucket's.
	Cursor   uint64   `json:"cursor,string"`
	Head     uint64   `json:"head,string"`
	Restored []string `json:"restored,omitempty"`
	Deleted  []string `json:"deleted,omitempty"`
	Later    []string `json:"later,omitempty"`
	Erased   []string `json:"erased,omitempty"`
	Expired  []string `json:"expired,omitempty"`
	Rejected []string `json:"rejected,omitempty"`
	Unsure   []string `json:"unsure,omitempty"`
	Held     []string `json:"held,omitempty"`
	Same     int      `json:"same"`
	First    uint64   `json:"first,omitempty,string"`
	Last     uint64   `json:"last,omitempty,string"`
	// Revived has the restored keys whose rows were deleted.
	Revived []string `json:"revived,omitempty"`
	// Authors counts the restored and deleted rows by the authors whose changes are undone. "" stands for no label.
	Authors map[string]int `json:"authors,omitempty"`
	// Batches are those that are left, since they can't be undone whole. Held has the keys that only they hold back.
	Batches []journal.LeftBatch `json:"batches,omitempty"`
	// Incomplete gives the reason why some selected rows are not restored.
	Incomplete string `json:"incomplete,omitempty"`

	undoCommand string
	// laterCommand reverts the rows in Later, and partialCommand those in Held.
	laterCommand, partialCommand string
}

func (p *program) revertVerb() *cobra.Command {
	const use = "revert " + selectionUse + " --to POINT"
	f := &revertFlags{}
	c := p.verb(use, "Restore the earlier values of rows from a node's journal",
		`Return the bucket's rows to the values that they had at an earlier point, and delete those created since.
The values come from the journal, which is the undo log of a running node or a stopped store. Nothing is written if the
journal does not cover the point.

The command shows the difference and asks. If someone else writes a row meanwhile, the row keeps that value, and the
command names it. The exit code is 1 unless every selected row is restored.

A batch is undone atomically, or not at all. If one of its rows is not selected or can't be restored, the command leaves
the whole batch, names it and exits with 1, unless you give --partial. --batch undoes the one batch that has a revision.
The writes of fold apply don't count as a batch.

--by undoes only one writer's changes, and leaves a row alone that someone else has written since. --author does not
select: it labels the writes of the revert.

With --by, the exit code is 1 if no change is selected. If another writer's change lies between two selected ones,
the row gets that writer's value.

A dry run exits as a real run would. The command writes only to the store's own bucket.`+selectionHelp,
		1, &f.json, func(ctx context.Context, args []string) error {
			if err := f.validate(); err != nil {
				return err
			}
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error {
				tables, err := p.selectKeys(ctx, &f.prefix, f.values.schema, args)
				if err != nil {
					return err
				}
				return p.onPair(ctx, &f.changeFlags, args[0], prog, func(x *pair) error { return p.revert(ctx, f, args[0], tables, x) })
			})
		})
	c.Args = cli.Args(1, math.MaxInt, "fold "+use)
	f.to.add(c, "to", "the `point` whose rows to restore")
	f.until.add(c, "until", "leave the rows alone that were written after this `point`")
	f.laterUntil.add(c, "later-until",
		"also undo the later writes of the rows that the other flags select, up to this `point`")
	f.addBatchFlags(c)
	c.Flags().BoolVar(&f.purged, "purged", false, "restore only the rows that a purge of the bucket removed after --to")
	addByFlag(c, &f.by, "undo")
	f.prefix.add(c)
	f.addGateFlags(c)
	addTokenFlag(c, &f.token)
	f.addAuthor(c)
	f.values.addValueFlags(c)
	f.changeFlags.add(c)
	listAsAdvanced(c, "match", "later-until")
	return c
}

func (p *program) revert(ctx context.Context, f *revertFlags, path string, tables codecs, x *pair) (err error) {
	if tables.secrets, err = rowcodec.LoadSecretKeys(ctx, x.store); err != nil {
		return err
	}
	h, err := readJournal(ctx, x.store, &f.prefix, journal.Query{Since: f.to.Point, ForRevert: true})
	if err != nil {
		return err
	}
	x.prog.step("listing the bucket")
	plan, err := h.Plan(ctx, x.bucket, journal.Selection{
		Until: f.until.Point, LaterUntil: f.laterUntil.Point, Purged: f.purged, By: f.by,
		Batch: f.batch, Partial: f.partial,
	})
	if err != nil {
		return err
	}
	base := revertResult{Source: path, Bucket: x.bucket.Name(), DryRun: f.dryRun, Scope: h.Scope.String(), Cursor: h.Head.Revision, Head: plan.Log.Last, Same: plan.Same}
	for _, t := range h.Tables {
		base.Tables = append(base.Tables, t.Pattern)
	}
	partial := f.again(base.Cursor)
	partial.partial = true
	base.partialCommand = p.revertCommand(path, partial)
	if plan.MayUndoLater() && f.by == "" {
		later := f.again(base.Cursor)
		later.laterUntil = revisionFlag(base.Cursor)
		base.laterCommand = p.revertCommand(path, later)
	}
	r := base.with(plan, false)
	f.prefix.note(slices.Concat(r.Restored, r.Deleted, r.Held)...)
	if err := p.checkPrefix(&f.prefix, path, f.selection()...); err != nil {
		return err
	}
	var outliving []string
	for _, s := range plan.Steps {
		if s.OutlivesTTL() {
			outliving = append(outliving, s.Key)
		}
	}
	p.warnOfKeptTTL(outliving...)
	p.warnOfOtherAuthors(f, h, r)
	parts, err := p.admitRevert(ctx, f, tables, x, plan)
	if err != nil {
		return err
	}
	if f.dryRun {
		return p.reportRevert(r, f.difference(plan, tables, len(plan.Steps))+r.text("Would write", f), plan.Err())
	}
	if total := r.writes(); total > 0 {
		if err := p.confirm(ctx, &f.changeFlags, f.difference(plan, tables, revertExamples)+r.text("This writes", f), x.prog); err != nil {
			return err
		}
		fenced, err := x.fence(ctx, f.token)
		if err != nil {
			return err
		}
		progress := func(n int) { x.prog.step(fmt.Sprintf("%d of %s written", n, plural(total, "row"))) }
		err = plan.Write(ctx, x.bucket, fenced, parts, progress)
		r = base.with(plan, true)
		if err != nil {
			again := shell.Words(f.again(r.Cursor).selection()...)
			if plan.RestoresPurged() { // they count as removed after the cursor
				again = "--to " + f.to.String()
			}
			return &cli.Error{Code: codeOf(err), Err: fmt.Errorf("wrote %d of %s: %w", r.writes(), plural(total, "row"), err), Advice: fmt.Sprintf(
				"%s; then run the command again with %s, which writes only the rest", cmp.Or(runtime.Hint(err), "remove the cause"), again)}
		}
	}
	if r.Last != 0 && !plan.RestoresPurged() { // no revision names the state after a purge
		points := []string{"--to", fmt.Sprint(r.First - 1), "--until", fmt.Sprint(r.Last)}
		r.undoCommand = p.commandLine(slices.Concat([]string{"revert", path}, f.prefix.args(), points)...)
	}
	return p.reportRevert(r, r.text("Wrote", f), plan.Err())
}

// admitRevert passes a revert through the gate as a whole, so that it can swap unique values back.
func (p *program) admitRevert(
	ctx context.Context, f *revertFlags, tables codecs, x *pair, plan *journal.Plan,
) (*gate.Parts, error) {
	var err error
	if len(tables.own) == 0 && !f.allowDuplicates {
		if tables.own, err = p.indexedTables(ctx, x, ""); err != nil {
			return nil, err
		}
	}
	rows, err := p.rowsOf(ctx, x, f.gateFlags, tables)
	if err != nil {
		return nil, err
	}
	ops := plan.Ops(func(key string) (*rowcodec.Table, *index.Table) {
		t := tables.find(key)
		return t, rows.indexesOf(t)
	})
	err = rows.admit(ctx, ops, strconv.Quote)
	return rows.parts(ops, strconv.Quote, 0), err
}

// rowsOf returns the rows against which the gate checks the writes to a pair's bucket.
func (p *program) rowsOf(ctx context.Context, x *pair, f gateFlags, tables codecs) (*askedRows, error) {
	origin, err := x.bucket.Origin(ctx)
	nodes := &runningNodes{conn: x.conn, bucket: origin, named: x.bucket, writes: true}
	for _, t := range tables.own {
		nodes.tables = append(nodes.tables, t.Schema)
	}
	return &askedRows{gateFlags: f, nodes: nodes, warn: p.printWarning}, err
}

// indexedTables returns the tables for which the store has indexes, from the schema at a path or the default one. It
// warns if there is no such schema, since an index of the store may be unique.
func (p *program) indexedTables(ctx context.Context, x *pair, schema string) (all []*rowcodec.Table, _ error) {
	indexed, marks := map[string]bool{}, store.WithPrefix(store.MetaKey(store.MetaIndex))
	err := store.Each(ctx, x.store, marks, func(it store.Iterator) (bool, error) {
		if message, _, ok := store.ParseIndexMark(it.Key()); ok {
			indexed[message] = true
		}
		return true, nil
	})
	if err != nil || len(indexed) == 0 {
		return nil, err
	}

	s, err := p.loadSchema(ctx, &tableFlags{schema: schema})
	if err != nil && schema != "" {
		return nil, err
	}
	if err != nil {
		p.printWarning("unique values are not checked; give the folder of your proto files with --schema")
		return nil, nil
	}
	for _, t := range s.Tables {
		if indexed[string(t.Schema.Message)] {
			all = append(all, t.Codec)
		}
	}
	return all, nil
}

// reportRevert prints a result, and fails the command if the revert is incomplete.
func (p *program) reportRevert(r *revertResult, text string, incomplete error) error {
	if incomplete != nil {
		r.Incomplete = incomplete.Error()
	}
	p.Print(r, func(w io.Writer) { fmt.Fprint(w, text) })
	if incomplete != nil && p.JSON { // an error would replace the lists of keys
		return errReported
	}
	if len(r.Batches) == 0 {
		return incomplete
	}
	advice := "to undo only the selected rows, even if that is half of a transfer, run " + r.partialCommand
	advice = strings.Replace(runtime.Hint(incomplete), journal.PartialHint, advice, 1)
	return &cli.Error{Code: cli.ExitFailed, Err: incomplete, Advice: advice}
}

// warnOfOtherAuthors warns if --author looks like a selection, as it is in fold log, and the revert undoes more.
func (p *program) warnOfOtherAuthors(f *revertFlags, h *journal.History, r *revertResult) {
	label := strings.TrimSpace(f.author)
	named := 0
	for author := range r.Authors {
		if h.AuthorMatches(author, label) {
			named++
		}
	}
	if f.by == "" && 0 < named && named < len(r.Authors) {
		fmt.Fprintf(p.Stderr, "warning: --author only labels this revert, which undoes the changes of others too; "+
			"to undo only those of %q, pass it as --by\n", label)
	}
}

// with returns r with the keys of a plan: all of them, or without those that should have been written and were not.
func (r revertResult) with(plan *journal.Plan, onlyWritten bool) *revertResult {
	lists := map[protocol.RevertVerdict]*[]string{
		protocol.RevertLater: &r.Later, protocol.RevertErased: &r.Erased, protocol.RevertExpired: &r.Expired, protocol.RevertRejected: &r.Rejected,
	}
	r.Authors = map[string]int{}
	for _, s := range plan.Steps {
		switch list := lists[s.Verdict]; {
		case s.Held:
			r.Held = append(r.Held, s.Key)
			continue
		case list != nil:
			*list = append(*list, s.Key)
			continue
		case onlyWritten && s.Written == 0:
			continue
		case s.Then.Exists:
			r.Restored = append(r.Restored, s.Key)
			if !s.Now.Exists {
				r.Revived = append(r.Revived, s.Key)
			}
		default:
			r.Deleted = append(r.Deleted, s.Key)
		}
		for _, author := range s.Authors {
			r.Authors[author]++
		}
		if s.Unsure {
			r.Unsure = append(r.Unsure, s.Key)
		}
	}
	r.First, r.Last = plan.Revisions()
	r.Batches = plan.Left()
	return &r
}

func (r *revertResult) writes() int { return len(r.Restored) + len(r.Deleted) }

// authors lists the writers whose changes are undone, those with the most rows first.
func (r *revertResult) authors() string {
	names := slices.SortedFunc(maps.Keys(r.Authors), func(a, b string) int {
		return cmp.Or(cmp.Compare(r.Authors[b], r.Authors[a]), cmp.Compare(a, b))
	})
	var list []string
	for _, name := range names[:min(len(names), revertExamples)] {
		shown := "no label"
		if name != "" {
			shown = fmt.Sprintf("%q", name)
		}
		list = append(list, fmt.Sprintf("%s (%s)", shown, plural(r.Authors[name], "row")))
	}
	if more := len(names) - len(list); more > 0 {
		list = append(list, fmt.Sprintf("and %d more, which --json names", more))
	}
	return strings.Join(list, ", ")
}

// difference shows the first rows that a plan writes.
func (f *revertFlags) difference(plan *journal.Plan, tables codecs, limit int) string {
	var b strings.Builder
	n := 0
	for _, s := range plan.Steps {
		if s.Verdict != protocol.RevertWrite {
			continue
		}
		if n++; n > limit {
			continue
		}
		fmt.Fprintln(&b, cli.Quote(s.Key))
		if !f.values.keys {
			_, now := f.values.journaled(s.Key, &s.Now, tables)
			_, then := f.values.journaled(s.Key, &s.Then, tables)
			fmt.Fprintf(&b, "  now:  %s\n  then: %s\n", now, then)
		}
	}
	if n > limit {
		fmt.Fprintf(&b, "and %d more, which --dry-run shows\n", n-limit)
	}
	return b.String()
}

func (r *revertResult) text(verb string, f *revertFlags) string {
	var b strings.Builder
	when := "at " + f.to.String()
	if f.purged {
		when = "before the purge"
	} else if f.to.UnixNano == 0 {
		when = "at revision " + f.to.String()
	}
	if f.by != "" {
		when = fmt.Sprintf("before the changes by %q", f.by)
	} else if f.batch != 0 {
		when = fmt.Sprint("before batch ", f.batch)
	}
	as := "as they were"
	if r.writes() == 1 {
		as = "as it was"
	}
	fmt.Fprintf(&b, "%s %s to bucket %q, %s %s.\n", verb, plural(r.writes(), "row"), r.Bucket, as, when)
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	cli.Line(t, "tables", strings.Join(r.Tables, ", "))
	if r.Scope != runtime.AllKeys().String() {
		cli.Line(t, "scope", r.Scope)
	}
	if unlabeled := len(r.Authors) == 1 && r.Authors[""] > 0; !unlabeled {
		cli.Line(t, "authors", r.authors())
	}
	cli.Line(t, "restored", unlessZero(len(r.Restored), "was overwritten or deleted", "were overwritten or deleted"))
	if len(r.Revived) > 0 && !f.purged { // others may have deleted them on purpose
		cli.Line(t, "revived", counted(len(r.Revived), "deleted row comes back", "deleted rows come back")+": "+strings.Join(r.Revived, ", "))
	}
	cli.Line(t, "deleted", unlessZero(len(r.Deleted), "was created since", "were created since"))
	one, many := "be as it was up to 30s earlier", "be as they were up to 30s earlier"
	if f.by != "" {
		one, many = "lose another writer's change too", "lose other writers' changes too"
	}
	cli.Line(t, "unsure", unlessZero(len(r.Unsure),
		"of those may "+one+", since the node skipped writes; --json names it",
		"of those may "+many+", since the node skipped writes; --json names them"))
	cli.Line(t, "same", unlessZero(r.Same, "row needs no write, since it has its earlier value", "rows need no write, since they have their earlier values"))
	left := func(label string, keys []string, one, many string) {
		if len(keys) > 0 {
			cli.Line(t, label, counted(len(keys), "left alone, "+one, "left alone, "+many)+": "+strings.Join(keys, ", "))
		}
	}
	left("later", r.Later, "since someone wrote it later", "since someone wrote them later")
	if r.laterCommand != "" {
		cli.Line(t, "hint", "to revert those too, as after a controller's write, run "+r.laterCommand)
	}
	left("held", r.Held, "since its batch can't be undone whole", "since their batches can't be undone whole")
	for _, b := range r.Batches[:min(len(r.Batches), revertExamples)] {
		cli.Line(t, "batch", fmt.Sprintf("%d is left: %s", b.Revision, b.Reason))
	}
	cli.Line(t, "batch", unlessZero(max(len(r.Batches)-revertExamples, 0),
		"more is left, which --json names", "more are left, which --json names"))
	left("erased", r.Erased, "since a purge of the key erased its journal, or a missed write that may have been one",
		"since a purge of the key erased their journal, or a missed write that may have been one")
	left("expired", r.Expired, "since its earlier value has expired", "since their earlier values have expired")
	left("rejected", r.Rejected, "since it had no accepted value or has an invalid key", "since they had no accepted value or have an invalid key")
	cli.Line(t, "behind", unlessZero(r.Head-r.Cursor, "later revision of the bucket is not in the store, and is not reverted",
		"later revisions of the bucket are not in the store, and are not reverted"))
	cli.Line(t, "to undo", r.undoCommand)
	_ = t.Flush() // to a buffer
	return b.String()
}
