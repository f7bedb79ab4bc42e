package lint

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the generated lists and files that the tests compare")

const exportsFile = "internal/tools/lint/testdata/exports.txt"

// TestExportedNamesAreListed makes each new exported name show in review.
func TestExportedNamesAreListed(t *testing.T) {
	t.Parallel()
	var got []string
	for _, file := range repoFiles(t) {
		if isPublicSource(file) {
			for _, name := range exportedNames(t, file, read(t, file)) {
				got = append(got, path.Join("fold", path.Dir(file))+"."+name)
			}
		}
	}
	slices.Sort(got)
	got = slices.Compact(got) // files for different systems declare the same names
	if *update {
		if err := os.WriteFile(filepath.Join(root, exportsFile), []byte(strings.Join(got, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	const command = "go test ./internal/tools/lint -run TestExportedNamesAreListed -update"
	want := strings.Fields(read(t, exportsFile))
	for _, name := range got {
		if !slices.Contains(want, name) {
			t.Errorf("%s is new; unexport it, or if applications need it, run: %s", name, command)
		}
	}
	for _, name := range want {
		if !slices.Contains(got, name) {
			t.Errorf("%s is gone; if make api allows that, run: %s", name, command)
		}
	}
}

// isPublicSource reports whether another module can import the file's folder.
func isPublicSource(file string) bool {
	folders := strings.Split(path.Dir(file), "/")
	return strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go") &&
		!slices.Contains(folders, "internal") && !slices.Contains(folders, "testdata")
}

// exportedNames returns what a file exports. A method or a field of an exported type is "Type.Name".
func exportedNames(t *testing.T, file, text string) (names []string) {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	if f.Name.Name == "main" {
		return nil
	}
	ast.Inspect(f, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.File, *ast.GenDecl:
			return true
		case *ast.FuncDecl:
			name := n.Name.Name
			if n.Recv != nil {
				name = baseName(n.Recv.List[0].Type) + "." + name
			}
			names = append(names, name)
		case *ast.ValueSpec:
			for _, name := range n.Names {
				names = append(names, name.Name)
			}
		case *ast.TypeSpec:
			names = append(names, withMembers(n.Name.Name, n.Type)...)
		}
		return false
	})
	return slices.DeleteFunc(names, func(name string) bool {
		return slices.ContainsFunc(strings.Split(name, "."), func(part string) bool { return !token.IsExported(part) })
	})
}

// withMembers returns name, and the fields or methods that its type spells out.
func withMembers(name string, typ ast.Expr) []string {
	var members []*ast.Field
	switch typ := typ.(type) {
	case *ast.StructType:
		members = typ.Fields.List
	case *ast.InterfaceType:
		members = typ.Methods.List
	}
	names := []string{name}
	for _, member := range members {
		if len(member.Names) == 0 {
			names = append(names, name+"."+baseName(member.Type))
		}
		for _, id := range member.Names {
			names = append(names, withMembers(name+"."+id.Name, member.Type)...)
		}
	}
	return names
}

// baseName returns the T of a type such as *p.T[K].
func baseName(typ ast.Expr) string {
	for node := range ast.Preorder(typ) {
		switch n := node.(type) {
		case *ast.SelectorExpr:
			return n.Sel.Name
		case *ast.Ident:
			return n.Name
		}
	}
	return ""
}

func TestExportedNamesAreFound(t *testing.T) {
	got := exportedNames(t, "p.go", `package p
const A, b = 1, 2
type T[K any] struct { *q.Embedded[K]; F, g int; Inner struct{ X int } }
type I interface { M(Arg int); n() }
type hidden struct{ F int }
func (*T[K]) Method() { var Local int }
func (hidden) Method() {}
func New() {}`)
	want := strings.Fields("A T T.Embedded T.F T.Inner T.Inner.X I I.M T.Method New")
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
