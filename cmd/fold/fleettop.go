package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
)

// lineWidth is the width at which a list of nodes ends, if no terminal sets one.
const lineWidth = 80

// cause is what some nodes have in common.
type cause struct {
	health health
	text   string
	alert  string // names its section of the runbook, or is empty
}

// causesOf returns at least one cause, the most urgent one first.
func causesOf(n fleet.Node) (causes []cause) {
	if n.Missing {
		return []cause{{unready, cmp.Or(strings.Join(n.Problems, ""), "missing"), "FoldNodesMissing"}}
	}
	if n.Unreachable {
		return []cause{{troubled, "in another account", ""}}
	}
	for _, p := range n.Problems {
		row := problem.Named(p, runtime.Status{}.Conditions(time.Time{}))
		c := cause{troubled, row.Short, row.Alert}
		if row.Bars&(condition.StrictlyReady|condition.Live) != 0 {
			c.health = unready
		}
		if c.alert == "FoldNotInFleet" && n.Duplicate {
			continue
		}
		causes = append(causes, c)
	}
	if n.Duplicate {
		causes = append(causes, cause{troubled, "duplicate name", "FoldNotInFleet"})
	}
	if n.State != runtime.StateLive && (len(causes) == 0 || causes[0].health != unready) {
		causes = slices.Insert(causes, 0, cause{unready, string(n.State), ""})
	}
	if len(causes) == 0 {
		return []cause{{healthy, "live", ""}}
	}
	return causes
}

// fleetFrame is one frame of fold top --bucket.
type fleetFrame struct {
	Bucket string       `json:"bucket"`
	Time   time.Time    `json:"time"`
	Nodes  []fleet.Node `json:"nodes"`
	err    error
}

// lines returns the frame's text, with the health that colors each line. A node is counted under each of its causes.
// The text is cut to the width of the terminal, unless that is 0.
func (f fleetFrame) lines(terminal int) (lines []string, tones []health) {
	width := cmp.Or(terminal, lineWidth)
	groups, count, newest := map[cause][]fleet.Node{}, [healthy + 1]int{}, uint64(0)
	for _, n := range f.Nodes {
		causes := causesOf(n)
		for _, c := range causes {
			groups[c] = append(groups[c], n)
		}
		count[causes[0].health]++
		if n.State != runtime.StateStopped { // its revision may be of an earlier bucket
			newest = max(newest, n.Applied)
		}
	}
	causes := slices.SortedFunc(maps.Keys(groups), func(a, b cause) int {
		return cmp.Or(cmp.Compare(a.health, b.health), cmp.Compare(len(groups[b]), len(groups[a])), cmp.Compare(a.text, b.text))
	})
	add := func(h health, format string, args ...any) {
		lines, tones = append(lines, cutLine(cli.Cell(fmt.Sprintf(format, args...)), terminal)), append(tones, h)
	}
	add(healthy, "%s: %d not strictly ready, %d with problems, %d fine%s",
		f.Bucket, count[unready], count[troubled], count[healthy],
		strings.TrimSuffix(fmt.Sprint("; revision ", newest), "; revision 0"))
	table := [][]string{{"NODES", "CAUSE", "ROWS", "APPLIED", "LAG", "VERSION"}}
	for _, c := range causes {
		table = append(table, groupCells(c, groups[c], newest, terminal > 0))
	}
	rows := align(table)
	add(healthy, "%sSUCH AS", rows[0])
	for i, c := range causes {
		add(c.health, "%s%s", rows[i+1], fit(namesOf(groups[c]), width-ansi.StringWidth(rows[i+1])))
	}
	add(healthy, "")
	add(healthy, "versions: %s", fit(versionsOf(f.Nodes, true), width-10))
	if nodes := f.unmatchedCounts(); len(nodes) > 0 {
		add(healthy, "updates of no table: %s", fit(nodes, width-21))
	}
	further := slices.DeleteFunc(slices.Clone(f.Nodes), func(n fleet.Node) bool { return !n.Further })
	if len(further) > 0 {
		add(troubled, "later changes in a safety copy (see fold status): %s", fit(namesOf(further), width-50))
	}
	f.addRoles(width, add)
	for _, c := range causes {
		for line := range strings.Lines(f.note(c, groups[c], width)) {
			add(healthy, "%s", strings.TrimSuffix(line, "\n"))
		}
	}
	if len(causes) > 0 && causes[0].alert != "" {
		add(healthy, "runbook: docs/guides/operating.md#%s", strings.ToLower(causes[0].alert))
	}
	return lines, tones
}

// unmatchedCounts returns the name and the count of each node that has received keys of no table, the highest first.
func (f fleetFrame) unmatchedCounts() (counts []string) {
	nodes := slices.Clone(f.Nodes)
	slices.SortStableFunc(nodes, func(a, b fleet.Node) int { return cmp.Compare(b.Unmatched, a.Unmatched) })

	for _, n := range nodes {
		if n.Unmatched > 0 {
			counts = append(counts, fmt.Sprintf("%s (%d)", n.Name, n.Unmatched))
		}
	}
	return counts
}

// byApplied returns the name and the cursor of each node, the furthest first.
func byApplied(nodes []fleet.Node) (cursors []string) {
	furthestFirst := func(a, b fleet.Node) int { return cmp.Compare(b.Applied, a.Applied) }
	for _, n := range slices.SortedStableFunc(slices.Values(nodes), furthestFirst) {
		cursors = append(cursors, fmt.Sprintf("%s (%d)", n.Name, n.Applied))
	}
	return cursors
}

// note returns the lines with the details of a cause, or "".
func (f fleetFrame) note(c cause, nodes []fleet.Node, width int) string {
	if nodes[0].Unreachable {
		return "ask from the bucket's account; it must export _FOLD.*.ask.* and import _FOLD.*.reply.*"
	}
	switch c.alert {
	case "FoldNodesMissing":
		var names []string
		for _, n := range nodes {
			names = append(names, fmt.Sprintf("%s (%s)", cli.Cell(n.Name), elapsed(n.Heartbeat, f.Time)))
		}
		return "last heartbeat: " + fit(names, width-16)
	case "FoldStopped":
		return "applied: " + fit(byApplied(nodes), width-9)
	case "FoldFlushFailing":
		var keys []string
		for _, n := range nodes {
			for _, key := range n.FailingKeys {
				keys = append(keys, cli.Quote(key))
			}
		}
		slices.Sort(keys)
		if len(keys) > 0 {
			return "a hook fails on: " + strings.Join(slices.Compact(keys), ", ")
		}
	case "FoldRejected":
		n := nodes[max(slices.IndexFunc(nodes, func(n fleet.Node) bool { return n.Detail != "" }), 0)]
		text := fmt.Sprintf("rejected: %s in %s\n", cli.Cell(n.Code), cli.Quote(n.Key))
		for line := range strings.Lines(ansi.Wrap(cli.Cell(n.Detail), width-2, "")) {
			text += "  " + line
		}
		return text
	}
	return ""
}

// groupCells summarizes the nodes with one cause. It sorts them so that those with the fewest rows, or else the most lag, come first.
func groupCells(c cause, nodes []fleet.Node, newest uint64, short bool) []string {
	var counts []uint64
	var lag, applied uint64
	for _, n := range nodes {
		applied = max(applied, n.Applied)
		lag = max(lag, newest-min(n.Applied, newest))
		if n.Rows != nil {
			counts = append(counts, *n.Rows)
		}
	}
	slices.SortStableFunc(nodes, func(a, b fleet.Node) int {
		return cmp.Or(cmp.Compare(*cmp.Or(a.Rows, &newest), *cmp.Or(b.Rows, &newest)), cmp.Compare(a.Applied, b.Applied))
	})
	cells := []string{fmt.Sprintf("%5d", len(nodes)), cli.Cell(c.text), "-", "-", "-", ""}
	if short {
		cells[1] = ansi.Truncate(cells[1], 24, "…")
	}
	if len(counts) > 0 {
		cells[2] = strings.Join(slices.Compact([]string{fmt.Sprint(slices.Min(counts)), fmt.Sprint(slices.Max(counts))}), "-")
	}
	hasAnswered := !nodes[0].Missing && !nodes[0].Unreachable
	if hasAnswered {
		cells[3] = fmt.Sprint(applied)
	}
	if hasAnswered && c.alert != "FoldStopped" {
		cells[4] = fmt.Sprint(lag)
	}
	versions := versionsOf(nodes, false)
	cells[5] = cmp.Or(cli.Cell(versions[0]), "-")
	if len(versions) > 1 {
		cells[5] = "mixed"
	} else if over := ansi.StringWidth(cells[5]) - 10; short && over > 0 {
		cells[5] = ansi.TruncateLeft(cells[5], over+1, "…") // a pseudo-version ends with its commit
	}
	return cells
}

// versionsOf returns the nodes' versions, the most common one first.
func versionsOf(nodes []fleet.Node, counted bool) []string {
	count := map[string]int{}
	for _, n := range nodes {
		count[n.Version]++
	}
	versions := slices.SortedFunc(maps.Keys(count), func(a, b string) int { return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a, b)) })
	for i, v := range versions {
		if counted {
			versions[i] = fmt.Sprintf("%s (%d)", v, count[v])
		}
	}
	return versions
}

// align pads each cell to the width of its column, and two spaces.
func align(table [][]string) []string {
	rows := make([]string, len(table))
	for column := range table[0] {
		width := 0
		for _, cells := range table {
			width = max(width, ansi.StringWidth(cells[column]))
		}
		for i, cells := range table {
			rows[i] += cells[column] + strings.Repeat(" ", width+2-ansi.StringWidth(cells[column]))
		}
	}
	return rows
}

func namesOf(nodes []fleet.Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names
}

// fit joins as many names as fit in width, and at least one, followed by the number of the others.
func fit(names []string, width int) (text string) {
	shown := ""
	for i, name := range names {
		shown = strings.TrimPrefix(shown+", "+cli.Cell(name), ", ")
		more := strings.TrimSuffix(fmt.Sprintf(" +%d", len(names)-i-1), " +0")
		if i > 0 && ansi.StringWidth(shown+more) > width {
			break
		}
		text = shown + more
	}
	return text
}

var numberOfOthers = regexp.MustCompile(` \+\d+$`)

// cutLine cuts a line to a width above 0. It keeps the number with which fit ends a list.
func cutLine(line string, width int) string {
	if width == 0 {
		return line
	}
	more := numberOfOthers.FindString(line)
	return ansi.Truncate(strings.TrimSuffix(line, more), width-len(more), "…") + more
}

// topFleet is fold top --bucket.
func (p *program) topFleet(ctx context.Context, f *topFlags, screen bool) error {
	return f.nodes.with(ctx, p, f.timeout, func(fl *fleet.Fleet, where []fleet.Selector) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		ask := func() fleetFrame {
			ctx, cancel := context.WithTimeout(ctx, f.timeout)
			defer cancel()
			nodes, err := fl.Nodes(ctx, where...)
			return fleetFrame{f.nodes.bucket, time.Now(), append([]fleet.Node{}, nodes...), err}
		}
		frame := ask()
		if screen && frame.err == nil {
			next := func() tea.Msg { _ = backoff.Sleep(ctx, f.interval); return ask() }
			return p.runScreen(ctx, &fleetModel{frame: frame, next: next, width: lineWidth, height: 24})
		}
		for n := uint(1); frame.err == nil; n++ {
			err := p.printFrame(frame, f.json, n > 1)
			if err != nil || n == f.count || backoff.Sleep(ctx, f.interval) != nil {
				return err
			}
			frame = ask()
		}
		if errors.Is(ctx.Err(), context.Canceled) {
			return nil
		}
		return frame.err
	})
}

func (p *program) printFrame(frame fleetFrame, asJSON, separate bool) error {
	lines, _ := frame.lines(p.Width)
	text := strings.Join(lines, "\n")
	if asJSON {
		b, err := json.Marshal(frame)
		if err != nil {
			return err
		}
		text = cli.EscapeJSON(string(b))
	} else if separate {
		text = "\n" + text
	}
	_, err := fmt.Fprintln(p.Stdout, text)
	return err
}

// fleetModel is the screen of fold top --bucket.
type fleetModel struct {
	frame         fleetFrame
	next          tea.Cmd
	width, height int
}

func (m *fleetModel) Init() tea.Cmd { return m.next }

func (m *fleetModel) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case fleetFrame:
		m.frame.err = msg.err
		if msg.err == nil {
			m.frame = msg
		}
		return m, m.next
	case tea.WindowSizeMsg:
		m.width, m.height = max(msg.Width, 20), max(msg.Height, 4)
	case tea.KeyPressMsg:
		if key := msg.String(); key == "q" || key == "esc" || key == "ctrl+c" {
			return m, tea.Quit
		}
	}
	return m, nil
}

func (m *fleetModel) View() tea.View {
	lines, tones := m.frame.lines(m.width)
	for i, h := range tones {
		lines[i] = h.style().Styled(lines[i])
	}
	lines[1] = ansi.Style{}.Bold().Styled(lines[1])
	if err := m.frame.err; err != nil {
		lines[0] = unready.style().Styled(ansi.Truncate(cli.Cell(fmt.Sprintf("%s out of date: %v", elapsed(m.frame.Time, time.Now()), err)), m.width, "…"))
	}
	v := tea.NewView(strings.Join(append(lines, "q: quit")[:min(len(lines)+1, m.height)], "\n"))
	v.AltScreen = true
	return v
}
