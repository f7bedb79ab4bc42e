package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"strings"
	"testing"
)

// unrelatedInit returns the statement with which an if or a switch begins, if it sets nothing that the conditions read.
func unrelatedInit(n ast.Node) ast.Stmt {
	var first ast.Stmt
	var conditions []ast.Expr
	switch n := n.(type) {
	case *ast.IfStmt:
		first, conditions = n.Init, []ast.Expr{n.Cond}
	case *ast.SwitchStmt:
		first = n.Init
		if n.Tag != nil {
			conditions = append(conditions, n.Tag)
		}
		for _, clause := range n.Body.List {
			conditions = append(conditions, clause.(*ast.CaseClause).List...)
		}
	}
	for _, target := range targets(first) {
		for _, condition := range conditions {
			if reads(condition, types.ExprString(target)) {
				return nil
			}
		}
	}
	return first
}

// targets returns what a statement sets.
func targets(s ast.Stmt) []ast.Expr {
	switch s := s.(type) {
	case *ast.AssignStmt:
		return s.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{s.X}
	}
	return nil
}

// reads reports whether target is a part of condition.
func reads(condition ast.Expr, target string) bool {
	fields := map[ast.Node]bool{} // x.err does not read a variable err
	for n := range ast.Preorder(condition) {
		if selector, ok := n.(*ast.SelectorExpr); ok {
			fields[selector.Sel] = true
		}
		if e, ok := n.(ast.Expr); ok && !fields[n] && types.ExprString(e) == target {
			return true
		}
	}
	return false
}

// unrelatedInits returns the position of each unrelatedInit in a file.
func unrelatedInits(t *testing.T, file, text string) (found []token.Position) {
	positions := token.NewFileSet()
	syntax, err := parser.ParseFile(positions, file, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for n := range ast.Preorder(syntax) {
		if s := unrelatedInit(n); s != nil {
			found = append(found, positions.Position(s.Pos()))
		}
	}
	return found
}

func TestAnIfUsesItsStatement(t *testing.T) {
	for _, file := range repoFiles(t) {
		if path.Ext(file) != ".go" || strings.Contains(file, "/testdata/") {
			continue
		}
		for _, at := range unrelatedInits(t, file, read(t, file)) {
			t.Errorf("%s: the condition does not use this statement; put it on a line of its own", at)
		}
	}
}

func TestUnrelatedStatementsAreFound(t *testing.T) {
	for code, want := range map[string]int{
		"if err := f(); err != nil {}":     0,
		"if s.n++; s.n > 1 {}":             0,
		"switch n := f(); { case n > 1: }": 0,
		"if ok {}":                         0,
		"if f.opened(w); f.lost {}":        1,
		"if s.n = 1; s.ok {}":              1,
		"if err = f(); s.err != nil {}":    1,
		"if a {} else if n := f(); b {}":   1,
		"switch f(); { case ok: }":         1,
	} {
		if got := unrelatedInits(t, "f.go", "package p; func f() { "+code+" }"); len(got) != want {
			t.Errorf("%s: found %v, want %d", code, got, want)
		}
	}
}
