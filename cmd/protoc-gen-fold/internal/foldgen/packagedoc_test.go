package foldgen_test

import (
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestPackageComment(t *testing.T) {
	req := mustCompile(t, sources{
		"e/a.proto": protoFile("example.com/e", rowTable),
		"e/b.proto": protoFile("example.com/e", `
			message Peer { option (fold.v1.table) = {bucket: "b" key: "peer.{id}"}; string id = 1; }
			message Clash { option (fold.v1.table) = {bucket: "row_key" key: "clash.{id}"}; string id = 1; }`),
		"e/c.proto": protoFile("example.com/e", `
			message Sale { option (fold.v1.stream) = {name: "sales" go_name: "Sales"}; string id = 1; }
			message Total { option (fold.v1.table) = {from: "sales" key: "total.{id}"}; string id = 1; }`),
	})
	comments := func(options string) (text string) {
		files, refusal := generate(with(req, options))
		if refusal != "" {
			t.Fatal(refusal)
		}

		for name, code := range files {
			text += testkit.Value(parser.ParseFile(token.NewFileSet(), name, code, parser.ParseComments)).Doc.Text()
		}
		return text
	}

	got := comments("")
	for _, want := range []string{
		"fold.Open(ctx, nc, dir, efold.B)", "db.Tables.Row,", "db.Tables.Peer,",
		"fold.Open(ctx, nc, dir, efold.RowKey_)", "db.Tables.Clash,",
		"[NewSalesStream]", "fold.OpenProjection(ctx, stream, dir, efold.ProjectSales, apply)", "p.Tables.Total,",
	} {
		if n := strings.Count(got, want); n != 1 {
			t.Errorf("the package comment has %q %d times, want once:\n%s", want, n, got)
		}
	}

	if got := comments("package_suffix="); got != "" {
		t.Errorf("the package of the messages got the comment %q, want none", got)
	}
}
