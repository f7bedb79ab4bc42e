package suite

import (
	"fmt"
	"go/ast"
	"go/token"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Short is the least bound that a test may set on the real clock without an excuse.
const Short = 30 * time.Second

// Excuse starts a comment that allows a sleep or a short timeout on its line or right below it. The rest of the comment
// says why no verdict depends on the speed of the machine. Documents quote the lines of an Example, so there the comment
// stands above the function.
const Excuse = "Real time:"

// sleeps are the functions that only let time pass.
var sleeps = []name{{"time", "Sleep"}, {"internal/sys/backoff", "Sleep"}, {"internal/kv/elect", "Sleep"}}

// timers are the functions that take a timeout, with its position among their arguments.
var timers = map[name]int{
	{"time", "After"}: 0, {"time", "AfterFunc"}: 0, {"time", "NewTimer"}: 0,
	{"context", "WithTimeout"}: 1, {"context", "WithTimeoutCause"}: 1,
	{testkit, "Within"}: 1, {testkit, "EventuallyWithin"}: 1,
}

// RealWaits returns the sleeps and short timeouts without an excuse in tests that use no synctest bubble, and in their
// helpers. Each is a line of the form "file:line: what". It does not see a timeout that a variable holds.
func (s *Suite) RealWaits() []string {
	real := map[*declaration]bool{}
	for _, t := range s.Tests {
		if t.names[name{"testing/synctest", "Test"}] {
			continue
		}
		for _, d := range t.declarations {
			real[d] = true
		}
	}
	found := map[string]bool{}
	for d := range real {
		s.findWaits(d, func(at ast.Node, what string) {
			if p := s.positions.Position(at.Pos()); !s.excused(d, p.Line) {
				found[fmt.Sprintf("%s:%d: %s", p.Filename, p.Line, what)] = true
			}
		})
	}
	return slices.Sorted(maps.Keys(found))
}

func (s *Suite) findWaits(d *declaration, report func(at ast.Node, what string)) {
	inSelect := map[ast.Node]bool{} // the cases of selects that have other cases
	ast.Inspect(d.node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectStmt:
			for _, c := range n.Body.List {
				if receive, ok := c.(*ast.CommClause).Comm.(*ast.ExprStmt); ok && len(n.Body.List) > 1 {
					inSelect[receive.X] = true
				}
			}
		case *ast.UnaryExpr:
			if c, ok := n.X.(*ast.CallExpr); ok && n.Op == token.ARROW && !inSelect[n] && d.file.nameOf(c.Fun).dir == "time" {
				report(n, "a sleep")
				return false
			}
		case *ast.CallExpr:
			called := d.file.nameOf(n.Fun)
			if slices.Contains(sleeps, called) {
				report(n, "a sleep")
			} else if i, ok := timers[called]; ok && i < len(n.Args) {
				if timeout := time.Duration(s.constant(d.file, n.Args[i])); timeout > 0 && timeout < Short {
					report(n, fmt.Sprintf("%s.%s of %v", path.Base(called.dir), called.name, timeout))
				}
			}
		}
		return true
	})
}

func (s *Suite) excused(d *declaration, line int) bool {
	if fn, ok := d.node.(*ast.FuncDecl); ok && strings.HasPrefix(fn.Name.Name, "Example") {
		line = s.positions.Position(fn.Pos()).Line
	}
	return slices.ContainsFunc(d.file.Comments, func(c *ast.CommentGroup) bool {
		end := s.positions.Position(c.End()).Line
		reason, ok := strings.CutPrefix(c.Text(), Excuse)
		return ok && strings.TrimSpace(reason) != "" && (end == line || end == line-1)
	})
}

var units = map[string]time.Duration{
	"Nanosecond": time.Nanosecond, "Microsecond": time.Microsecond, "Millisecond": time.Millisecond,
	"Second": time.Second, "Minute": time.Minute, "Hour": time.Hour,
}

// constant returns the value of an expression of integers, units of time and top-level constants, or else 0.
func (s *Suite) constant(f *file, e ast.Expr) int64 {
	switch e := e.(type) {
	case *ast.BasicLit:
		n, _ := strconv.ParseInt(e.Value, 0, 64)
		return n
	case *ast.ParenExpr:
		return s.constant(f, e.X)
	case *ast.BinaryExpr:
		x, y := s.constant(f, e.X), s.constant(f, e.Y)
		if x == 0 || y == 0 {
			return 0
		}
		return map[token.Token]int64{token.ADD: x + y, token.SUB: x - y, token.MUL: x * y, token.QUO: x / y}[e.Op]
	}
	n := f.nameOf(e)
	if n.dir == "time" {
		return int64(units[n.name])
	}
	for _, d := range s.byName[n] {
		if spec, ok := d.node.(*ast.ValueSpec); ok && len(spec.Values) == len(spec.Names) {
			i := slices.IndexFunc(spec.Names, func(id *ast.Ident) bool { return id.Name == n.name })
			return s.constant(d.file, spec.Values[i])
		}
	}
	return 0
}
