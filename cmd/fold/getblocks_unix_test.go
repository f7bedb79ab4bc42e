//go:build unix

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

func TestGetAndEditPrintLinesAsABlock(t *testing.T) {
	w := newApplyWorld(t)
	w.file("rows.yaml", `Route: [{tenant: t, domain: a, node_id: "one\n\ttwo\n"}]`)
	w.expect("apply -f DIR/rows.yaml --yes", cli.ExitOK)

	w.file("got.yaml", w.expect("get Route -o yaml", cli.ExitOK, "    node_id: |\n      one\n      \ttwo\n"))
	w.expectNoWrite("apply -f DIR/got.yaml --dry-run", cli.ExitOK, "1 unchanged")

	// The editor's pattern matches only a line of a block.
	env := map[string]string{"EDITOR": "sed -i.bak 's/^  one$/  first/'", "TMPDIR": w.dir}
	edited := run(t, env, "edit", "Route", "tenant=t", "domain=a", "--schema", w.dir+"/proto", "--server", w.srv.URL())
	holdsAll(t, edited.out, "edited")
	w.expect("get Route -o jsonl", cli.ExitOK, `"first\n\u0009two\n"`)

	w.expect("apply -f DIR/rows.yaml --yes --undo DIR/undo.yaml", cli.ExitOK)
	undo := testkit.Value(os.ReadFile(filepath.Join(w.dir, "undo.yaml")))
	holdsAll(t, string(undo), `node_id: "first\n\u0009two\n"`)
}

func TestAnEditorThatTrimsLinesChangesNoOtherField(t *testing.T) {
	w := newApplyWorld(t)
	w.file("rows.yaml", `Route: [{tenant: t, domain: a, node_id: "one  \ntwo\n"}]`)
	w.expect("apply -f DIR/rows.yaml --yes", cli.ExitOK)

	env := map[string]string{"EDITOR": "sed -i.bak 's/ *$//'", "TMPDIR": w.dir}
	run(t, env, "edit", "Route", "tenant=t", "domain=a", "--schema", w.dir+"/proto", "--server", w.srv.URL())
	w.expect("get Route -o jsonl", cli.ExitOK, `"one  \ntwo\n"`)
}
