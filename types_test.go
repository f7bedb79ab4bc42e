package fold_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
)

// typesOfRuntime adds the names of the exported types of package runtime that a user of typ can meet.
func typesOfRuntime(typ reflect.Type, names map[string]bool) {
	name, _, _ := strings.Cut(typ.Name(), "[")
	if typ.PkgPath() == "github.com/typedfold/fold/runtime" && token.IsExported(name) {
		if names[name] {
			return
		}
		names[name] = true
	} else if typ.PkgPath() != "" && typ.PkgPath() != "iter" {
		return
	}

	switch typ.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		typesOfRuntime(typ.Elem(), names)
	case reflect.Func:
		for in := range typ.Ins() {
			typesOfRuntime(in, names)
		}
		for out := range typ.Outs() {
			typesOfRuntime(out, names)
		}
	case reflect.Struct:
		for field := range typ.Fields() {
			if field.IsExported() {
				typesOfRuntime(field.Type, names)
			}
		}
	}
}

// These are the spellings that the manual gives.
var (
	_ *fold.Table[naturalv1fold.SiteKey, *naturalv1.Site]  = naturalv1fold.TestTables{}.Site.Table
	_ *fold.Writer[naturalv1fold.SiteKey, *naturalv1.Site] = naturalv1fold.TestTables{}.Site.Writer
)

func TestTheRootNamesTheTypesOfATablesMethods(t *testing.T) {
	type (
		key = naturalv1fold.SiteKey
		row = *naturalv1.Site
	)
	needed := map[string]bool{}
	for _, table := range []reflect.Type{
		reflect.TypeFor[*fold.Table[key, row]](), reflect.TypeFor[*fold.UnorderedTable[key, row]](),
		reflect.TypeFor[*fold.Writer[key, row]](), reflect.TypeFor[*fold.KeyedWriter[key, row]](),
	} {
		for method := range table.Methods() {
			typesOfRuntime(method.Type, needed)
		}
	}
	if !needed["Row"] || !needed["Prefix"] {
		t.Fatalf("found the types %v, want Row and Prefix among them", needed)
	}

	for _, name := range testkit.Value(filepath.Glob("*.go")) {
		file := testkit.Value(parser.ParseFile(token.NewFileSet(), name, nil, 0))
		for node := range ast.Preorder(file) {
			if spec, ok := node.(*ast.TypeSpec); ok && file.Name.Name == "fold" && spec.Assign.IsValid() {
				delete(needed, spec.Name.Name)
			}
		}
	}
	for name := range needed {
		t.Errorf("the methods of a table use runtime.%s, but there is no fold.%[1]s", name)
	}
}
