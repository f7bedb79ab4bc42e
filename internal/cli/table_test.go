package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"
)

func sampleTable(width int) *Table {
	t := &Table{Width: width, Keys: 1, Favored: []string{"STATE"}}
	t.Add("KEY", "NOTE", "SIZE", "STATE")
	t.Add("route.acme.界界.one", strings.Repeat("界", 15), "10", "live")
	t.Add("route.acme.界界.two", "short", "2", "stuck")
	return t
}

func TestTableGivesUpTheKeyLast(t *testing.T) {
	for width, want := range map[int][2]string{
		0:  {"route.acme.界界.one  界界界界界界界界界界界界界界界  10    live", ""},
		50: {"route.acme.界界.one  界界界界界界界…   10    live", ""},
		41: {"route.acme.界界.one  界界界界界界…  live", "no room for SIZE"},
		30: {"route.acme.界界.one  live", "no room for NOTE, SIZE"},
		12: {"route.….one", "no room for NOTE, SIZE, STATE"},
	} {
		if lines, note := sampleTable(width).Lines(); lines[1] != want[0] || note != want[1] {
			t.Errorf("width %d: got %q and %q, want %q", width, lines[1], note, want)
		}
	}
	for width := 1; width < 70; width++ {
		lines, _ := sampleTable(width).Lines()
		for _, line := range lines {
			if ansi.StringWidth(line) > width {
				t.Errorf("width %d: %q is too wide", width, line)
			}
		}
	}
}

func TestTabbedLine(t *testing.T) {
	long := strings.Repeat("x", 50)
	for _, c := range [][2]string{
		{TabbedLine(0, "k\t1", long, long), "k\t1\t" + long + "\t" + long},
		{TabbedLine(40, "k\t1", "a", "b"), "k\t1\ta\tb"},
		{TabbedLine(40, "k\t1", long), "k\t1\t" + long[:23] + "…"},
		{TabbedLine(40, "k\t1", "-", long), "k\t1\n  -\n  " + long[:37] + "…"},
		{TabbedLine(40, long, "v"), long + "\n  v"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestPipeHasNoWidth(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	if width := TerminalWidth(w, func(string) string { return "40" }); width != 0 {
		t.Errorf("with COLUMNS, a pipe has the width %d", width)
	}
}
