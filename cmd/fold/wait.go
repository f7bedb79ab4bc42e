package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/kv"
)

type waitFlags struct {
	commonFlags
	nodes         fleetFlags
	mark, current bool
	since         string
}

// waited is the result of fold wait.
type waited struct {
	Served bool `json:"served"`
	*fleet.Report
	Error string `json:"error,omitempty"`

	all bool // the wait is about no writes in particular
}

func (p *program) waitVerb() *cobra.Command {
	const use = "wait [--bucket BUCKET]"
	f := &waitFlags{}
	var c *cobra.Command
	c = p.verb(use, "Wait until every node serves what the bucket holds",
		`Wait until every node of the bucket's fleet serves what the bucket holds now. Run it after your writes.
A node answers only for the keys of its own scope and tables. If it runs Render, that must have succeeded too.

Exit with 1 if a node rejects the present value of a key, fails to render it or shares its name, if there is no node, or
if the bucket was re-created or restored. Exit with 3 if a node is behind, is missing or has unconfirmed rows at the
timeout, or if fewer than --min-nodes have applied the change by then.
A dead node with ForgetAfter is missing until a running node removes it, or fold fleet forget does.

Advanced: with a revision as its argument, wait for that write alone. With --since, also check each write after a mark.
Both exit with 1 if a node does not follow the key of such a write, and with 4 if one was overwritten.

A re-created or restored bucket reuses revisions, so check the write's key and time in the result. The command
refuses revisions for an hour after a re-creation that kept the roster.`,
		1, &f.json, func(ctx context.Context, args []string) (err error) {
			if c.Flags().Changed("since") && f.since == "" { // usually an unset variable
				return cli.Usage("check that the command with --mark has succeeded", "--since has an empty mark")
			}
			if err := f.nodes.check(c, true); err != nil {
				return err
			}
			var rev uint64
			if len(args) > 0 {
				rev, err = strconv.ParseUint(args[0], 10, 64)
			}
			if err != nil || len(args) > 0 && rev == 0 {
				return cli.Usage("leave it out, or give the revision that the write returned", "invalid revision %q", args[0])
			} else if given := []bool{rev > 0, f.mark, f.since != ""}; len(slices.DeleteFunc(given, func(b bool) bool { return !b })) > 1 {
				return cli.Usage("see fold wait --help", "give at most one of a revision, --mark and --since")
			} else if f.current && f.since == "" {
				return cli.Usage("add --since MARK", "--current applies only to the writes since a mark")
			}
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error {
				prog.step("waiting for the nodes")
				return f.nodes.with(ctx, p, f.timeout, func(fl *fleet.Fleet, where []fleet.Selector) error { return p.wait(ctx, f, fl, rev, where) })
			})
		})
	c.Args = cli.Args(0, 1, "fold "+use)
	c.Flags().BoolVar(&f.mark, "mark", false, "print a mark for --since, and don't wait")
	c.Flags().StringVar(&f.since, "since", "", "also check each write after this `mark`")
	c.Flags().BoolVar(&f.current, "current", false, "with --since, check only the last write of each key")
	f.nodes.add(c, true)
	f.nodes.demandFlags.add(c)
	f.commonFlags.add(c, 30*time.Second)
	listAsAdvanced(c, "mark", "since", "current")
	return c
}

func (p *program) wait(ctx context.Context, f *waitFlags, fl *fleet.Fleet, rev uint64, where []fleet.Selector) (err error) {
	var r *fleet.Report
	switch {
	case f.mark:
		m, err := fl.Mark(ctx)
		if err == nil {
			p.Print(map[string]fleet.Mark{"mark": m}, func(w io.Writer) { fmt.Fprintln(w, m) })
		}
		return err
	case f.current:
		r, err = fl.WaitCurrent(ctx, fleet.Mark(f.since), where...)
	case f.since != "":
		r, err = fl.WaitSince(ctx, fleet.Mark(f.since), where...)
	case rev > 0:
		r, err = fl.Wait(ctx, kv.Revision(rev), where...)
	default:
		r, err = fl.WaitAll(ctx, where...)
	}
	p.directDetails(r)
	result, code := waited{Served: err == nil, Report: r, all: rev == 0 && f.since == ""}, cli.ExitFailed
	switch {
	case errors.Is(err, fleet.ErrSuperseded):
		code = exitSuperseded
	case err != nil && !errors.Is(err, fleet.ErrNotServed):
		return err
	case !isRefused(r):
		code = cli.ExitUnreachable
	}
	if err != nil {
		result.Error = err.Error()
	}
	p.Print(result, result.print)
	if err != nil {
		return p.reported(err, code)
	}
	return nil
}

// isRefused reports whether a wait has failed for a reason that more time would not remove.
func isRefused(r *fleet.Report) bool {
	return len(r.Rejected)+len(r.RenderFailed)+len(r.OutOfScope)+len(r.Duplicate) > 0
}

func (r waited) print(w io.Writer) {
	what := plural(len(r.Keys), "write")
	if len(r.Keys) == 1 {
		what = cli.Quote(r.Keys[0])
	}
	if r.all {
		what = fmt.Sprint("up to revision ", r.Head)
	}
	if len(r.Keys) > 0 || len(r.Superseded) == 0 || r.Head > 0 {
		fmt.Fprintf(w, "%s: %v\n", what, r.Report)
	}
	if len(r.Writes) == 1 {
		fmt.Fprintf(w, "  revision %d, written at %s\n", r.Writes[0].Revision, r.Writes[0].Time.Format(time.RFC3339Nano))
	}
	if n := len(r.Superseded); n > 0 {
		fmt.Fprintf(w, "%s superseded, the first at revision %d\n", plural(n, "write"), r.Superseded[0])
	}
	printGroups(w, r.Rejected, func(n fleet.Node) string { return fmt.Sprintf("rejected %s (%s)", cli.Quote(n.Key), n.Code) })
	printRejectedKeys(w, r.Rejected)
	printGroups(w, r.RenderFailed, func(fleet.Node) string { return "Render fails" })
	printGroups(w, r.OutOfScope, func(n fleet.Node) string { return "not following " + cli.Quote(n.Key) })
	if len(r.OutOfScope) > 0 {
		fmt.Fprintln(w, "    a node follows a key only if it has a table for it, and no scope that leaves it out")
	}
	printGroups(w, r.Duplicate, func(fleet.Node) string { return "duplicate name" })
	printGroups(w, r.Behind, func(n fleet.Node) string {
		return "behind (" + logChanges.Replace(cmp.Or(n.Reason, causesOf(n)[0].text, "not checked in time")) + ")"
	})
	printGroups(w, r.Missing, func(fleet.Node) string { return "missing" })
	printGroups(w, r.Unreachable, func(fleet.Node) string { return "unreachable, in another account" })
	auditing := slices.DeleteFunc(slices.Clone(r.Applied), func(n fleet.Node) bool { return !slices.Contains(n.Problems, "FoldAuditPending") })
	printGroups(w, auditing, func(fleet.Node) string { return "applied, with an audit pending" })
	unchecked := slices.DeleteFunc(slices.Clone(r.Applied), func(n fleet.Node) bool { return !n.MirrorUnchecked })
	printGroups(w, unchecked, func(fleet.Node) string {
		return "applied, without the permission to check their mirror"
	})
	if r.all {
		printGroups(w, withUnmatchedKeys(r.Applied), func(fleet.Node) string { return "applied, except for keys that match no table" })
	}
}

// logChanges spells out two errors that a node reports by their names alone.
var logChanges = strings.NewReplacer(
	kv.ErrLogReplaced.Error(), "the bucket was re-created, or the node has moved to or from a mirror",
	kv.ErrLogRewound.Error(), "the bucket has lost its latest writes",
)

// withUnmatchedKeys returns the nodes that have lately received a key for which they have no table.
func withUnmatchedKeys(nodes []fleet.Node) []fleet.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n fleet.Node) bool { return !slices.Contains(n.Problems, "FoldUnmatched") })
}

// maxRejectedKeys is how many rejected keys fold wait prints.
const maxRejectedKeys = 10

// printRejectedKeys names the keys that the nodes reject, if there are several.
func printRejectedKeys(w io.Writer, nodes []fleet.Node) {
	var keys []string
	var most uint64
	for _, n := range nodes {
		keys, most = append(keys, n.Rejected...), max(most, n.RejectedKeys)
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	if most <= 1 {
		return
	}
	fmt.Fprintf(w, "  a node rejects up to %d keys, such as:\n", most)
	for _, key := range keys[:min(len(keys), maxRejectedKeys)] {
		fmt.Fprintf(w, "    %s\n", cli.Quote(key))
	}
}

// printGroups prints one line for the nodes with each reason, and below it the error of the first that reports one.
func printGroups(w io.Writer, nodes []fleet.Node, reason func(fleet.Node) string) {
	groups, details := map[string][]string{}, map[string]string{}
	for _, n := range nodes {
		why := reason(n)
		groups[why], details[why] = append(groups[why], n.Name), cmp.Or(details[why], n.Detail)
	}
	for _, why := range slices.Sorted(maps.Keys(groups)) {
		fmt.Fprintf(w, "  %s: %s\n", cli.Cell(why), fit(groups[why], max(lineWidth-4-len(why), 24)))
		if detail := details[why]; detail != "" {
			fmt.Fprintf(w, "    %s\n", cli.Cell(detail))
		}
	}
}
