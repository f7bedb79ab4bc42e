package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/follow/condition"
	share "github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/human"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv"
)

// probeFlags are the flags of fold status and fold top.
type probeFlags struct{ commonFlags }

func (f *probeFlags) add(c *cobra.Command) {
	c.Args = cli.Args(1, math.MaxInt, "fold "+c.Use)
	f.commonFlags.add(c, 5*time.Second)
	c.Flags().Lookup("timeout").Usage = "time limit for one answer"
}

func (p *program) statusVerb() *cobra.Command {
	f := &probeFlags{}
	var wait time.Duration
	c := p.verb("status DIR|URL...", "Show the state of nodes, their problems and what to do",
		`Show the state and the problems of nodes. Name a running node by its store's directory, or by the URL of its
HTTP handler. You can also name a stopped store or an artifact.

Exit with 1 if a node is not ready or not running, and with 3 if one does not answer. With --wait, a node is ready
only if it has caught up and applies updates, even if its /readyz accepts stale rows.

--wait never locks a store, so it is safe while a node starts.

The line "no table" counts the updates since the start whose keys match no table, by their first token. It does not
change the exit code.`, 1, &f.json, func(ctx context.Context, args []string) error {
			if f.timeout <= 0 || wait < 0 {
				return cli.Usage("use a duration such as 1m", "--timeout and --wait must be positive, got %v and %v", f.timeout, wait)
			}
			s := p.awaitReady(ctx, args, f.timeout, wait)
			s.askReasons(ctx, f.timeout)
			p.Print(s, func(w io.Writer) {
				for i, t := range s.Targets {
					if i > 0 {
						fmt.Fprintln(w)
					}
					t.print(w)
				}
			})
			if code := s.code(); code != cli.ExitOK {
				return &cli.Error{Code: code, Err: errReported}
			}
			return nil
		})
	c.Flags().DurationVar(&wait, "wait", 0, "wait up to this long for all nodes to have caught up")
	f.add(c)
	return c
}

// awaitReady probes the targets until all are ready or wait is over, and at least once.
func (p *program) awaitReady(ctx context.Context, args []string, timeout, wait time.Duration) survey {
	prog := &progress{to: p.Stderr, every: p.progressAfter}
	prog.step("waiting for the nodes")
	defer prog.start()()
	for end := time.Now().Add(wait); ; {
		s := probeAll(ctx, args, timeout, wait == 0)
		if wait > 0 {
			s.judgeStrictly()
		}
		if s.code() == cli.ExitOK || !time.Now().Before(end) || backoff.Sleep(ctx, pollInterval) != nil {
			return s
		}
	}
}

// judgeStrictly counts a fold as ready only if it has caught up and applies updates, whatever rule its process has for /readyz.
func (s survey) judgeStrictly() {
	for i := range s.Targets {
		t := &s.Targets[i]
		if t.Report == nil {
			continue
		}
		for j := range t.Report.Folds {
			f := &t.Report.Folds[j]
			if err := f.Ready(); err != nil {
				f.NotReady, t.code = err.Error(), max(t.code, cli.ExitFailed)
			}
		}
	}
}

// state describes a target that has no running fold.
func (t *target) state() string {
	if t.Starting != nil {
		return "starting"
	}
	if t.Kind == targetStore && t.Store == nil {
		return "no socket"
	}
	return map[string]string{targetStore: "not running", targetArtifact: "artifact", targetError: "error", "": "connecting"}[t.Kind]
}

func (t *target) print(out io.Writer) {
	if t.Report != nil {
		for i := range t.Report.Folds {
			if i > 0 {
				fmt.Fprintln(out)
			}
			t.printFold(out, &t.Report.Folds[i])
		}
		return
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s: %s\n", cli.Cell(t.Target), t.state())
	cli.Line(w, "  problem", t.Error)
	cli.Line(w, "  hint", t.Hint)
	if s := t.Starting; s != nil {
		cli.Line(w, "  progress", s.Work+": "+share.Text(s.Percent, s.Left))
	}
	if s := t.Store; s != nil {
		cli.Line(w, "  bucket", orNone(s.Bucket))
		cli.Line(w, "  cursor", s.Cursor.String())
		cli.Line(w, "  log", s.Log.String())
		cli.Line(w, "  tables", strings.Join(s.Tables, ", "))
		cli.Line(w, "  rejected", unlessZero(s.Rejected, "key", "keys"))
		t.printReasons(w, "")
		cli.Line(w, "  unconfirmed", unlessZero(s.Unconfirmed, "row", "rows"))
		switch {
		case s.Audit == nil:
		case !strings.Contains(s.Audit.Why, kv.AuditListing.String()):
			cli.Line(w, "  audit", "pending; the next run compares the rows with the bucket")
		default:
			cli.Line(w, "  audit", "pending; "+condition.Audit(s.Audit.Why))
		}
		if s.Permit {
			cli.Line(w, "  permit", "to follow the bucket as it is now at the next start")
		}
		printSafetyCopy(w, s.SafetyCopy, t.Target)
	}
	_ = w.Flush() // to a buffer
}

// stateText describes a fold's state and readiness. It begins with the state's name in the metrics.
func stateText(state runtime.State, ready bool) string {
	text := string(state)
	switch state {
	case runtime.StateOpening:
		text += " its watch"
	case runtime.StateHydrating:
		text += " (catching up)"
	case runtime.StateRepairing:
		text += " its store"
	case runtime.StateWaiting:
		text += " to retry its watch"
	}

	switch live := state == runtime.StateLive; {
	case live && ready:
		return text + " and ready"
	case live:
		return text + ", but not ready"
	case ready:
		return text + "; it stays ready, with rows that may be stale"
	}
	return text + ", and is not ready"
}

func (t *target) printFold(out io.Writer, f *foldhttp.FoldReport) {
	now := t.Report.Time
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, cli.Cell(fmt.Sprintf("%s: %s is %s", t.Target, f.Name, stateText(f.State, f.NotReady == ""))))
	for _, p := range f.Problems {
		cli.Line(w, "  problem", p.Text)
		cli.Line(w, "    hint", p.Hint)
		cli.Line(w, "    runbook", p.Runbook)
	}
	t.printReasons(w, f.Name)
	cli.Line(w, "  state", fmt.Sprintf("%s for the last %s", f.State, elapsed(f.Since, now)))
	cli.Line(w, "  process", fmt.Sprintf("%d on %s", t.Report.PID, t.Report.Host))
	if m := f.Fleet; m != nil {
		cli.Line(w, "  fleet", fmt.Sprintf("node %s, version %s", m.Name, m.Version))
	}
	cli.Line(w, "  scope", f.Scope)
	cli.Line(w, "  revision", fmt.Sprintf("applied up to %d of %d, durable up to %d", f.Applied, f.Head, f.Durable))
	cli.Line(w, "  behind for", elapsed(f.BehindSince, now))
	if m := f.Mirror; m.Unchecked != "" && m.Parted == "" {
		cli.Line(w, "  mirror", "can't be compared with its origin: "+m.Unchecked)
		cli.Line(w, "    hint", m.Hint)
	}
	cli.Line(w, "  busy", busyText(f, now))
	for _, e := range f.Elections {
		cli.Line(w, "  election", sessions.ElectionLabel(e.Name)+": "+e.Summary())
	}
	cli.Line(w, "  sessions", f.Sessions.Summary())
	for _, r := range f.Reconcilers {
		cli.Line(w, "  reconcile", r.Table+": "+r.Summary(now))
		for _, failure := range r.FailingKeys {
			cli.Line(w, "    failing", failure.Summary())
		}
	}
	disk := fmt.Sprintf("%s, %s", f.Store.Path, human.Bytes(f.Store.DiskBytes))
	if f.Store.InMemory {
		disk = "in memory, " + human.Bytes(f.Store.MemoryBytes)
	} else if f.Store.TotalBytes > 0 {
		disk += fmt.Sprintf("; %s free", human.Bytes(f.Store.FreeBytes))
	}
	cli.Line(w, "  store", disk)
	printSafetyCopy(w, f.SafetyCopy, f.Store.Path)
	for _, table := range f.Tables {
		rows := ""
		if table.Rows != nil {
			rows = plural(*table.Rows, "row") + ", "
		}
		cli.Line(w, "  table", fmt.Sprintf("%s: %s%d rejected; since the start %s, %d removed",
			table.Name, rows, table.RejectedKeys, plural(table.Updates, "update"), table.Removed))
	}
	printUnmatched(w, f)
	if p := f.Progress; p != nil && p.Left != 0 {
		cli.Line(w, "  progress", p.Stage+": "+share.Text(p.Percent, p.Left))
	} else if p != nil {
		cli.Line(w, "  progress", p.Stage)
	}
	if r := f.Repair; r != nil && r.Error == "" {
		why, how := condition.RepairClauses(r.Cause, r.Plan)
		cli.Line(w, "  last repair", fmt.Sprintf("%s ago: %s", elapsed(r.Ended, now), changes(r)))
		cli.Line(w, "    why", why)
		cli.Line(w, "    how", how)
	}
	if e := f.Export; e != nil && !e.Newest.IsZero() {
		cli.Line(w, "  last export", fmt.Sprintf("%s ago, at revision %d", elapsed(e.Newest, now), e.Revision))
	}
	_ = w.Flush() // to a buffer
}

// printUnmatched prints the updates that matched no table, and the patterns that begin as their keys do.
func printUnmatched(w io.Writer, f *foldhttp.FoldReport) {
	if len(f.Unmatched) == 0 {
		return
	}

	tokens := slices.SortedFunc(maps.Keys(f.Unmatched), func(a, b string) int {
		return cmp.Or(cmp.Compare(f.Unmatched[b], f.Unmatched[a]), cmp.Compare(a, b))
	})
	var total uint64
	var counts []string
	for _, token := range tokens {
		total += f.Unmatched[token]
		counts = append(counts, fmt.Sprintf("%s (%d)", cmp.Or(token, "others"), f.Unmatched[token]))
	}
	cli.Line(w, "  no table", fmt.Sprintf("%s since the start: %s", plural(total, "update"), fit(counts, 60)))
	cli.Line(w, "    latest key", f.LastUnmatched)

	for _, table := range f.Tables {
		if first, _, _ := strings.Cut(table.Pattern, "."); f.Unmatched[first] > 0 {
			cli.Line(w, "    pattern", table.Name+" has "+table.Pattern)
		}
	}
}

// elapsed returns the time since t by the fold's clock, or "" if t is zero.
func elapsed(t, now time.Time) string {
	if t.IsZero() {
		return ""
	}
	return max(now.Sub(t), 0).Truncate(time.Second).String()
}

func busyText(f *foldhttp.FoldReport, now time.Time) string {
	b := cmp.Or(f.Stuck, f.Busy)
	if b == nil {
		return ""
	}
	return strings.TrimSpace(b.Table+" "+string(b.Part)) + " " + elapsed(b.Since, now)
}
