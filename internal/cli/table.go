package cli

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/charmbracelet/x/ansi"
	"golang.org/x/term"
)

const (
	columnGap = 2
	// minCellWidth is how far a cell is cut before a column is left out.
	minCellWidth = 12
	// maxPadding is the widest cell that the others of its column are padded to, if the width has no limit.
	maxPadding = 200
	tabStop    = 8
	cutMark    = "…"
)

// TerminalWidth returns the number of columns of w, or 0 if it is no terminal. COLUMNS overrides the size of a terminal.
func TerminalWidth(w io.Writer, env func(string) string) int {
	f, ok := w.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return 0
	}
	if width, err := strconv.Atoi(env("COLUMNS")); err == nil && width > 0 {
		return width
	}
	width, _, _ := term.GetSize(int(f.Fd())) // a terminal without a size has no limit
	return max(width, 0)
}

// Table aligns rows of cells. The first row has the headings. The caller escapes the cells.
//
// A table that is too wide first cuts its widest cells, and then leaves out columns from the right. It cuts the keys only
// if they are too wide by themselves.
type Table struct {
	// Width is that of the terminal. With 0 nothing is cut.
	Width int
	// Keys is the number of columns at the left that identify a row.
	Keys int
	// Favored has the headings of the columns that are left out last.
	Favored []string

	rows [][]string
}

// Add adds a row. It may have fewer cells than there are headings.
func (t *Table) Add(cells ...string) { t.rows = append(t.rows, cells) }

// Print writes the table, and below it the note about the columns that it leaves out.
func (t *Table) Print(w io.Writer) {
	lines, note := t.Lines()
	for _, line := range lines {
		fmt.Fprintln(w, line)
	}
	if note != "" {
		fmt.Fprintln(w, ansi.Wrap(note+"; a pipe gets every column", t.Width, ""))
	}
}

// Lines returns a line for each row. The note names the columns that are left out, or is empty.
func (t *Table) Lines() (lines []string, note string) {
	columns, widths := t.layout()
	for _, cells := range t.rows {
		var line strings.Builder
		padding := 0
		for _, i := range columns {
			if i >= len(cells) {
				break
			}
			cell := cells[i]
			if t.Width > 0 && i < t.Keys {
				cell = cutMiddle(cell, widths[i])
			} else if t.Width > 0 {
				cell = ansi.Truncate(cell, widths[i], cutMark)
			}
			line.WriteString(strings.Repeat(" ", padding) + cell)
			padding = max(widths[i]-ansi.StringWidth(cell), 0) + columnGap
		}
		lines = append(lines, line.String())
	}
	var omitted []string
	for i, heading := range t.rows[0] {
		if !slices.Contains(columns, i) {
			omitted = append(omitted, heading)
		}
	}
	if omitted != nil {
		note = "no room for " + strings.Join(omitted, ", ")
	}
	return lines, note
}

// layout returns the indexes of the columns to show, and the width for each index.
func (t *Table) layout() (columns, widths []int) {
	for i := range t.rows[0] {
		columns = append(columns, i)
	}
	widths = make([]int, len(columns))
	for _, cells := range t.rows {
		for i, cell := range cells {
			width := ansi.StringWidth(cell)
			if t.Width > 0 {
				widths[i] = max(widths[i], min(width, t.Width))
			} else if width <= maxPadding {
				widths[i] = max(widths[i], width)
			}
		}
	}
	if t.Width == 0 {
		return columns, widths
	}
	narrowest := slices.Clone(widths)
	for i := t.Keys; i < len(narrowest); i++ {
		narrowest[i] = min(narrowest[i], minCellWidth)
	}
	for _, favored := range []bool{false, true} {
		for i := len(widths) - 1; i >= max(t.Keys, 1) && span(columns, narrowest) > t.Width; i-- {
			if slices.Contains(t.Favored, t.rows[0][i]) == favored {
				columns = slices.DeleteFunc(columns, func(column int) bool { return column == i })
			}
		}
	}
	cuttable := columns[t.Keys:]
	if len(cuttable) == 0 {
		cuttable = columns
	}
	for range span(columns, widths) - t.Width {
		widest := slices.MaxFunc(cuttable, func(a, b int) int { return widths[a] - widths[b] })
		widths[widest] = max(widths[widest]-1, 1)
	}
	return columns, widths
}

// span returns the width of a line with these columns.
func span(columns, widths []int) int {
	sum := columnGap * (len(columns) - 1)
	for _, i := range columns {
		sum += widths[i]
	}
	return sum
}

// cutMiddle shortens text to width. It keeps both ends, since keys and paths often differ only at one of them.
func cutMiddle(text string, width int) string {
	whole := ansi.StringWidth(text)
	if whole <= width {
		return text
	}
	head := ansi.Truncate(text, width/2, "") + cutMark
	for skip := whole - width; skip < whole; skip++ {
		if cut := head + ansi.TruncateLeft(text, skip, ""); ansi.StringWidth(cut) <= width {
			return cut
		}
	}
	return head
}

// TabbedLine joins key and values with tabs, for output that is printed row by row. If that is wider than a width
// above 0, the values are cut. They move to lines of their own if there are several, or if the key leaves little room.
// The key is never cut.
func TabbedLine(width int, key string, values ...string) string {
	line := strings.Join(append([]string{key}, values...), "\t")
	if width == 0 || tabbedWidth(line) <= width {
		return line
	}
	if room := width - tabbedWidth(key+"\t"); len(values) == 1 && room >= 2*minCellWidth {
		return key + "\t" + ansi.Truncate(values[0], room, cutMark)
	}
	for _, value := range values {
		key += "\n" + ansi.Truncate("  "+value, width, cutMark)
	}
	return key
}

// tabbedWidth returns how many columns of a terminal a line with tabs takes.
func tabbedWidth(line string) (width int) {
	for i, cell := range strings.Split(line, "\t") {
		if i > 0 {
			width += tabStop - width%tabStop
		}
		width += ansi.StringWidth(cell)
	}
	return width
}
