package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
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
}

func (p *program) waitVerb() *cobra.Command {
	const use = "wait --bucket BUCKET REVISION | --mark | --since MARK"
	f := &waitFlags{}
	c := p.verb(use, "Wait until every node serves a write",
		`Wait until every node of the bucket's fleet serves the write with that revision, or all the writes since a mark:

  mark=$(fold wait --bucket edge --mark)
  ./deploy-routes
  fold wait --bucket edge --since "$mark"

Exit with 1 if a node rejected a write, does not follow its key or shares its name, if there is no node, or if the
bucket was re-created or restored. Exit with 3 if a node is behind or missing at the timeout, and with 4 if a write was
overwritten. Elections overwrite records, and so does Sync on a replicated bucket; add --current for those.`,
		1, &f.json, func(ctx context.Context, args []string) (err error) {
			var rev uint64
			if len(args) > 0 {
				rev, err = strconv.ParseUint(args[0], 10, 64)
			}
			if err != nil || len(args) > 0 && rev == 0 {
				return cli.Usage("give the revision that the write returned, or use --mark and --since", "invalid revision %q", args[0])
			} else if given := []bool{rev > 0, f.mark, f.since != ""}; len(slices.DeleteFunc(given, func(b bool) bool { return !b })) != 1 {
				return cli.Usage("see fold wait --help", "give one of a revision, --mark and --since")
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
	c.Flags().StringVar(&f.since, "since", "", "wait for all the writes after this `mark`")
	c.Flags().BoolVar(&f.current, "current", false, "with --since, wait only for the last write of each key")
	f.nodes.add(c, true)
	f.commonFlags.add(c, 30*time.Second)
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
	default:
		r, err = fl.Wait(ctx, kv.Revision(rev), where...)
	}
	result, code := waited{Served: err == nil, Report: r}, cli.ExitFailed
	switch {
	case errors.Is(err, fleet.ErrSuperseded):
		code = exitSuperseded
	case err != nil && !errors.Is(err, fleet.ErrNotServed):
		return err
	case len(r.Rejected)+len(r.OutOfScope)+len(r.Duplicate) == 0:
		code = cli.ExitUnreachable
	}
	if err != nil {
		result.Error = err.Error()
	}
	if p.Print(result, result.print); err != nil {
		return p.reported(err, code)
	}
	return nil
}

func (r waited) print(w io.Writer) {
	what := plural(len(r.Keys), "write")
	if len(r.Keys) == 1 {
		what = cli.Quote(r.Keys[0])
	}
	if len(r.Keys) > 0 || len(r.Superseded) == 0 {
		fmt.Fprintf(w, "%s: %v\n", what, r.Report)
	}
	if len(r.Writes) == 1 {
		fmt.Fprintf(w, "  revision %d, written at %s\n", r.Writes[0].Revision, r.Writes[0].Time.Format(time.RFC3339Nano))
	}
	if n := len(r.Superseded); n > 0 {
		fmt.Fprintf(w, "%s superseded, the first at revision %d\n", plural(n, "write"), r.Superseded[0])
	}
	printGroups(w, r.Rejected, func(n fleet.Node) string { return fmt.Sprintf("rejected %s (%s)", cli.Quote(n.Key), n.Code) })
	printGroups(w, r.OutOfScope, func(n fleet.Node) string { return "not following " + cli.Quote(n.Key) })
	printGroups(w, r.Duplicate, func(fleet.Node) string { return "duplicate name" })
	printGroups(w, r.Behind, func(n fleet.Node) string { return "behind (" + causesOf(n)[0].text + ")" })
	printGroups(w, r.Missing, func(fleet.Node) string { return "missing" })
}

// printGroups prints one line for the nodes with each reason.
func printGroups(w io.Writer, nodes []fleet.Node, reason func(fleet.Node) string) {
	groups := map[string][]string{}
	for _, n := range nodes {
		groups[reason(n)] = append(groups[reason(n)], n.Name)
	}
	for _, why := range slices.Sorted(maps.Keys(groups)) {
		fmt.Fprintf(w, "  %s: %s\n", cli.Cell(why), fit(groups[why], max(lineWidth-4-len(why), 24)))
	}
}
