package machine_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
)

// Package fold exports these errors as aliases. go doc shows no fields for an alias, so its comment must list them.
func TestAliasesDocumentTheFields(t *testing.T) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "../../../runtime/errors.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	pkg, err := doc.NewFromFiles(fset, []*ast.File{file}, "fold")
	if err != nil {
		t.Fatal(err)
	}
	for _, typ := range []reflect.Type{reflect.TypeFor[machine.FailStopError](), reflect.TypeFor[machine.ShutdownError]()} {
		i := slices.IndexFunc(pkg.Types, func(d *doc.Type) bool { return d.Name == typ.Name() })
		if i < 0 {
			t.Fatalf("no alias of %v", typ)
		}
		text := strings.Join(strings.Fields(pkg.Types[i].Doc), " ")
		for _, f := range reflect.VisibleFields(typ) {
			if want := f.Name + " " + f.Type.Name() + " //"; !strings.Contains(text, want) {
				t.Errorf("the comment of %s lacks %q", typ.Name(), want)
			}
		}
	}
}
