package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// topModel is the screen of fold top. Each target is polled by itself, so one that hangs does not hold up the others.
type topModel struct {
	poll          func(i int, pause time.Duration) tea.Cmd
	interval      time.Duration
	now, before   []target
	selected      *lineID // nil follows the first line
	width, height int
}

// probed is the answer of target i.
type probed struct {
	i int
	target
}

func (p *program) topScreen(ctx context.Context, f *topFlags, args []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m := &topModel{interval: f.interval, before: make([]target, len(args)), width: 80, height: 24}
	for _, arg := range args {
		m.now = append(m.now, target{Target: targetName(arg)})
	}
	m.poll = func(i int, pause time.Duration) tea.Cmd {
		return func() tea.Msg {
			if backoff.Sleep(ctx, pause) != nil {
				return nil
			}
			return probed{i, probe(ctx, args[i], f.timeout, false)}
		}
	}
	return p.runScreen(ctx, m)
}

func (p *program) runScreen(ctx context.Context, m tea.Model) error {
	_, err := tea.NewProgram(m, tea.WithContext(ctx), tea.WithInput(p.keyboard), tea.WithOutput(p.Stdout), tea.WithoutSignalHandler(), tea.WithFPS(20)).Run()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func (m *topModel) Init() tea.Cmd {
	var all []tea.Cmd
	for i := range m.now {
		all = append(all, m.poll(i, 0))
	}
	return tea.Batch(all...)
}

func (m *topModel) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case probed:
		m.before[msg.i], m.now[msg.i] = m.now[msg.i], msg.target
		return m, m.poll(msg.i, m.interval)
	case tea.WindowSizeMsg:
		m.width, m.height = max(msg.Width, 20), max(msg.Height, 4)
	case tea.KeyPressMsg:
		key := msg.String()
		if key == "q" || key == "esc" || key == "ctrl+c" {
			return m, tea.Quit
		}
		lines, at := m.lines()
		page := m.height / 2
		if by, ok := map[string]int{"up": -1, "k": -1, "down": 1, "j": 1, "pgup": -page, "pgdown": page, "home": -at, "end": len(lines)}[key]; ok {
			m.selected = &lines[min(max(at+by, 0), len(lines)-1)].id
		}
	}
	return m, nil
}

// lines returns the lines, and the position of the selected one.
func (m *topModel) lines() ([]topLine, int) {
	lines := topLines(m.now, m.before)
	return lines, max(slices.IndexFunc(lines, func(l topLine) bool { return m.selected != nil && l.id == *m.selected }), 0)
}

func (h health) style() ansi.Style {
	if h == healthy {
		return ansi.Style{}
	}
	return ansi.Style{}.ForegroundColor([]ansi.Color{unready: ansi.Red, troubled: ansi.Yellow}[h])
}

func (m *topModel) View() tea.View {
	lines, at := m.lines()
	var count [healthy + 1]int
	for _, l := range lines {
		count[l.health]++
	}
	var b strings.Builder
	lines[at].details(&b)
	details := strings.Split(ansi.Hardwrap(b.String(), m.width, true), "\n")
	table, note := topTable(lines, m.width-len("> ")).Lines()
	screen := []string{
		fmt.Sprintf("%d not ready, %d with problems, %d fine    up/down: select  q: quit", count[unready], count[troubled], count[healthy]),
		ansi.Style{}.Bold().Styled("  " + table[0]),
	}
	shown := min(len(lines), max(m.height-len(details)-3, m.height/3))
	first := min(max(at-shown/2, 0), len(lines)-shown)
	for i := first; i < first+shown; i++ {
		style, mark := lines[i].health.style(), "  "
		if i == at {
			style, mark = style.Bold(), "> "
		}
		screen = append(screen, style.Styled(mark+table[i+1]))
	}
	screen = append(append(screen, note), details...)
	for i := range screen {
		screen[i] = ansi.Truncate(screen[i], m.width, "…")
	}
	v := tea.NewView(strings.Join(screen[:min(len(screen), m.height)], "\n"))
	v.AltScreen = true
	return v
}
