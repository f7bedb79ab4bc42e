package lint

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestEveryErrorIsDocumented compares the first column of the error table with the errors of the public packages.
// The page must list all errors of the root package and the client. The others may be left to go doc.
func TestEveryErrorIsDocumented(t *testing.T) {
	const page = "docs/reference/errors.md"
	documented := map[string]bool{}
	qualified := regexp.MustCompile(`\w+\.\w+`)
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(read(t, page), -1) {
		for _, name := range qualified.FindAllString(cell, -1) {
			documented[name] = true
		}
	}
	exported := map[string]bool{}
	for at, p := range packages(t) {
		if p.Name == "main" || under(at, "examples", "gen") || slices.Contains(strings.Split(at, "/"), "internal") {
			continue
		}
		qualifier := p.Name
		if at == "runtime" { // the page calls this package by its folder
			qualifier = at
		}

		required := at == "." || at == "client"
		for _, name := range exportedErrors(t, p) {
			if required && !documented[qualifier+"."+name] {
				t.Errorf("%s lacks %s.%s", page, qualifier, name)
			}
			exported[qualifier+"."+name] = true
		}
	}
	for name := range documented {
		if !exported[name] {
			t.Errorf("%s lists %s, which is not an exported error", page, name)
		}
	}
}

// exportedErrors returns the names of a package's sentinels and error types. Aliases are recognized by name.
func exportedErrors(t *testing.T, p *pkg) (names []string) {
	t.Helper()
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	d, err := doc.NewFromFiles(fset, files, p.ImportPath)
	if err != nil {
		t.Fatal(err)
	}
	for _, typ := range d.Types {
		d.Vars = append(d.Vars, typ.Vars...)
		hasError := slices.ContainsFunc(typ.Methods, func(m *doc.Func) bool { return m.Name == "Error" })
		if hasError || strings.HasSuffix(typ.Name, "Error") || typ.Name == "Rejection" {
			names = append(names, typ.Name)
		}
	}
	for _, v := range d.Vars {
		for _, name := range v.Names {
			if strings.HasPrefix(name, "Err") {
				names = append(names, name)
			}
		}
	}
	return names
}
