package statuspage

import (
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"
)

// The classes of a table's column. Num aligns numbers, and Wide hides the column on a narrow screen.
var (
	Num     = h.Class("num")
	Wide    = h.Class("wide")
	WideNum = h.Class("num wide")
)

// Table has a row of headings, and a row of cells for each item.
func Table[T any](items []T, cells func(T) g.Group, headings ...g.Node) g.Node {
	return h.Table(h.Tr(headings...), g.Map(items, func(item T) g.Node { return h.Tr(cells(item)) }))
}

// Scroll lets a table that is wider than the screen scroll sideways.
func Scroll(table g.Node) g.Node { return h.Div(h.Class("scroll"), table) }

// Th is the heading of a column.
func Th(text string, class ...g.Node) g.Node { return h.Th(g.Group(class), g.Text(text)) }

// Td is a cell with a text or a number.
func Td(value any, class ...g.Node) g.Node { return h.Td(g.Group(class), g.Textf("%v", value)) }

// Fact is an entry in a list of the class "facts".
func Fact(name string, value any) g.Node {
	return h.Div(h.Dt(g.Text(name)), h.Dd(g.Textf("%v", value)))
}

// Badge shows a state in the tone "ok", "warn" or "bad".
func Badge(tone, text string) g.Node { return h.Span(h.Class("badge "+tone), g.Text(text)) }

// Code is text in a monospaced font.
func Code(text string) g.Node { return h.Code(g.Text(text)) }

// Link leads to a URL, which must not begin with a user's text.
func Link(url, text string) g.Node { return h.A(h.Href(url), g.Text(text)) }

// Muted is less important text within a line.
func Muted(content ...g.Node) g.Node { return h.Span(h.Class("muted"), g.Group(content)) }

// Note is a less important paragraph.
func Note(content ...g.Node) g.Node { return h.P(h.Class("muted"), g.Group(content)) }
