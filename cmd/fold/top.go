package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/foldhttp"
)

type topFlags struct {
	probeFlags
	nodes    fleetFlags
	interval time.Duration
	count    uint
}

func (p *program) topVerb() *cobra.Command {
	f := &topFlags{}
	var c *cobra.Command
	c = p.verb("top [DIR|URL... | --bucket BUCKET]", "Watch nodes, one per line, those with problems first",
		`Show the state, lag, update rate, running call, failures and first problem of each node. On a terminal the view
refreshes: the arrow keys select a node to see its details, and q quits. Otherwise, or with --count or --json, print
plain tables or lines of JSON.

Without DIR or URL, ask the nodes that have joined the bucket's fleet instead, and show one line for each cause:
how many nodes have it, their rows, how many revisions they lag, and their version.

A node with several problems is counted in several of those lines. ROWS is the range of the nodes' key counts, which
may be a few seconds stale, and LAG is how far the line's slowest node is behind the fleet's newest. --json lists
every node. Among the elections, (fence) is that of Lead. A leader that did not answer or is not selected appears as
"an unknown node".

With DIR or URL, the columns are:

  APPLIED   the revision up to which the node has applied updates
  LAG       how far it is behind the bucket, in revisions and time, or ? while it does not follow the bucket
  UPD/S     updates per second since the last refresh
  BUSY      the hook or commit that is running, and for how long
  FAILS     consecutive failures of the current commit
  ROLES     the node's sessions, and the elections in which it is leader, standby or unfit to campaign, if any

A refreshing view does not open stopped stores, and shows them as "no socket".`,
		1, &f.json, func(ctx context.Context, args []string) (err error) {
			if f.timeout <= 0 || f.interval <= 0 {
				return cli.Usage("use a duration such as 2s", "--timeout and --interval must be positive, got %v and %v", f.timeout, f.interval)
			}
			screen := p.screen && p.keyboard != nil && !f.json && !c.Flags().Changed("count")
			switch {
			case len(args) == 0:
				err = p.topFleet(ctx, f, screen)
			case screen:
				err = p.topScreen(ctx, f, args)
			default:
				err = p.topPlain(ctx, f, args)
			}
			if errors.Is(err, syscall.EPIPE) {
				return nil
			}
			return err
		})
	c.Flags().DurationVar(&f.interval, "interval", time.Second, "time between two refreshes")
	c.Flags().UintVarP(&f.count, "count", "n", 1, "`number` of plain tables to print; 0 is no limit")
	f.probeFlags.add(c)
	f.nodes.add(c, true)
	f.nodes.replaceArgs(c, func(args []string) bool { return f.nodes.bucket != "" || len(args) == 0 })
	return c
}

func (p *program) topPlain(ctx context.Context, f *topFlags, args []string) error {
	before := make([]target, len(args))
	for n := uint(1); ; n++ {
		s := probeAll(ctx, args, f.timeout, f.count == 1)
		if ctx.Err() != nil {
			return nil
		}
		var table strings.Builder
		topTable(topLines(s.Targets, before), p.Width).Print(&table)
		text := strings.TrimSuffix(table.String(), "\n")
		if f.json {
			b, err := json.Marshal(s)
			if err != nil {
				return err
			}
			text = cli.EscapeJSON(string(b))
		} else if n > 1 {
			text = "\n" + text
		}
		if _, err := fmt.Fprintln(p.Stdout, text); err != nil || n == f.count {
			return err
		}
		if backoff.Sleep(ctx, f.interval) != nil {
			return nil
		}
		before = s.Targets
	}
}

// health orders the lines of fold top.
type health int

const (
	unready health = iota
	troubled
	healthy
)

// lineID identifies a line across refreshes, by the positions of its argument and its fold.
type lineID struct{ target, fold int }

// topLine is one fold, or a target without a running one.
type topLine struct {
	id      lineID
	health  health
	cells   []string
	details func(io.Writer)
}

// topLines returns the lines for the targets. before holds their previous answers, for the rates.
func topLines(targets, before []target) (lines []topLine) {
	for i, t := range targets {
		if t.Report == nil {
			l := topLine{lineID{i, 0}, unready, []string{t.Target, "", t.state(), "", "", "", "", "", "", t.Error}, t.print}
			if t.Store != nil {
				l.cells[1], l.cells[3] = t.Store.Bucket, revision(t.Store.Cursor)
			}
			if t.Kind == targetArtifact {
				l.health = healthy
			}
			lines = append(lines, l)
			continue
		}
		for j, f := range t.Report.Folds {
			h, problem := healthy, f.NotReady
			if len(f.Problems) > 0 {
				h, problem = troubled, f.Problems[0].Text
			}
			if f.NotReady != "" {
				h = unready
			}
			lag := strings.TrimSpace(fmt.Sprint(f.Head-min(f.Applied, f.Head), " ", elapsed(f.BehindSince, t.Report.Time)))
			if !f.WatchUp && f.BehindSince.IsZero() { // writes are not seen without a watch
				lag = "?"
			}
			lines = append(lines, topLine{lineID{i, j}, h, []string{
				t.Target, f.Name, string(f.State), fmt.Sprint(f.Applied), lag, updateRate(t.Report, before[i].Report, j),
				busyText(&f, t.Report.Time), fmt.Sprint(f.Failures), rolesCell(&f.Status), problem,
			}, func(w io.Writer) { t.printFold(w, &f) }})
		}
	}
	slices.SortStableFunc(lines, func(a, b topLine) int { return cmp.Compare(a.health, b.health) })
	return lines
}

// updateRate returns the updates per second of fold i between two reports, or "" if they can't be compared.
func updateRate(now, before *foldhttp.Report, i int) string {
	if before == nil || before.PID != now.PID || i >= len(before.Folds) || !now.Time.After(before.Time) {
		return ""
	}
	a, b := &before.Folds[i], &now.Folds[i]
	if a.Name != b.Name || a.Updates > b.Updates {
		return ""
	}
	return fmt.Sprintf("%.0f", float64(b.Updates-a.Updates)/now.Time.Sub(before.Time).Seconds())
}

// topTable returns the table of the lines for a terminal of that width. It leaves out the column ROLES if that is empty.
func topTable(lines []topLine, width int) *cli.Table {
	table := &cli.Table{Width: width, Keys: 2, Favored: []string{"STATE", "PROBLEM"}}
	heading := []string{"TARGET", "FOLD", "STATE", "APPLIED", "LAG", "UPD/S", "BUSY", "FAILS", "ROLES", "PROBLEM"}
	roles := slices.Index(heading, "ROLES")
	hasRoles := slices.ContainsFunc(lines, func(l topLine) bool { return l.cells[roles] != "" })
	shown := func(cells []string) []string {
		if hasRoles {
			return cells
		}
		return slices.Concat(cells[:roles], cells[roles+1:])
	}
	table.Add(shown(heading)...)
	for _, l := range lines {
		var cells []string
		for _, c := range shown(l.cells) {
			cells = append(cells, cmp.Or(cli.Cell(c), "-"))
		}
		table.Add(cells...)
	}
	return table
}
