package foldgen_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestAParameterHasAnUnderscoreOnlyIfItCollides(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	for param := range strings.FieldsSeq("host key addr context iter netip type_ byte_ nil_ make_ append_ any_ " +
		"ctx_ dst_ err_ k_ m_ ok_ opts_ runtime_ t_ yield_ shop_") {
		req := mustCompile(t, sources{"t.proto": protoFile("example.com/shop", fmt.Sprintf(`message Row {
			option (fold.v1.table) = {
				bucket: "b" key: "row.{%[1]s}.{id}"
				index: {name: "by_list" fields: ["%[1]s", "sum"]}
				index: {name: "by_match" fields: ["%[1]s", "sum"] cidr: "net"}
			};
			string %[1]s = 1; string id = 2; bytes sum = 3; string net = 4; }`, strings.TrimSuffix(param, "_")))})
		files, problems := generate(req)
		if !strings.Contains(files["shopfold/t.fold.go"], "PeekByMatch("+param+" string") {
			t.Fatalf("no parameter %s%s", param, problems)
		}
		typeCheck(t, req, files)
	}
}

func TestGeneratedNamesHaveComments(t *testing.T) {
	t.Parallel()
	checked := 0
	for path, code := range foldFiles(readSources(t, filepath.Join(root, "examples"))) {
		file, err := parser.ParseFile(token.NewFileSet(), path, code, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		check := func(name *ast.Ident, doc *ast.CommentGroup) {
			checked++
			if name.IsExported() && !strings.HasPrefix(doc.Text(), name.Name+" ") {
				t.Errorf("%s: %s has no comment that begins with its name", path, name)
			}
		}
		for node := range ast.Preorder(file) {
			switch n := node.(type) {
			case *ast.FuncDecl:
				check(n.Name, n.Doc)
			case *ast.TypeSpec:
				check(n.Name, n.Doc)
			case *ast.GenDecl:
				if value, ok := n.Specs[0].(*ast.ValueSpec); ok {
					check(value.Names[0], n.Doc)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("found no generated code")
	}
}
