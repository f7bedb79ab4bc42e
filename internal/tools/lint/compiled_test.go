package lint

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestImportersCompileFewFunctions bounds what a package compiles if it only names one of our types. One new field or
// method can add hundreds of functions; docs/adr/tables.md says why. The counts depend on the version of Go, and on
// nothing else of the machine.
func TestImportersCompileFewFunctions(t *testing.T) {
	testkit.Long(t)
	for _, p := range packages(t) { // reading the sources keeps go test from reusing a result after they change
		for _, file := range p.GoFiles {
			testkit.Value(os.Stat(filepath.Join(p.Dir, file)))
		}
	}
	const generated = "/internal/testkit/foldtest/gen"
	for _, c := range []struct {
		name    string
		imports []string
		limit   int
	}{
		{"*fold.Node", []string{""}, 510},
		{"fold.Option", []string{""}, 670},
		{"lbv1fold.RouteTable", []string{generated + "/lb/v1/lbv1fold"}, 600},
		{"*fold.DB[manualv1fold.ManualTables]", []string{"", generated + "/manual/v1/manualv1fold"}, 1650}, // 4 tables
		{"*ledgerv1fold.LedgerProjection", []string{"/examples/ledger/gen/ledger/v1/ledgerv1fold"}, 700},
		{"ledgerv1fold.LedgerTx", []string{"/examples/ledger/gen/ledger/v1/ledgerv1fold"}, 590},
		{"*natstest.Cluster", []string{"/internal/testkit/natstest"}, 100},
	} {
		source := "package probe\n"
		for _, path := range c.imports {
			source += fmt.Sprintf("import %q\n", module+path)
		}
		source += "type S struct{ v " + c.name + " }\nfunc F(s *S) any { return s.v }\n"
		total, byPackage := compiledFunctions(t, source)
		t.Logf("%s: %d functions", c.name, total)
		if total == 0 || total > c.limit {
			t.Errorf("naming %s compiles %d functions, want 1 to %d; by package: %v", c.name, total, c.limit, byPackage)
		}
	}
}

// functionSymbol matches a function in the output of go tool nm, and the last element of its package's path.
var functionSymbol = regexp.MustCompile(`(?m)^ *[0-9a-f]+ T (?:[\w./-]*/)?(\w*)`)

// compiledFunctions compiles a file as a package of this module, and counts the functions in its archive.
func compiledFunctions(t *testing.T, source string) (total int, byPackage map[string]int) {
	t.Helper()
	dir := t.TempDir()
	file, overlay := filepath.Join(dir, "probe.go"), filepath.Join(dir, "overlay.json")
	replace := map[string]string{testkit.Value(filepath.Abs("probe/probe.go")): file}
	testkit.Must(t, os.WriteFile(file, []byte(source), 0o600))
	testkit.Must(t, os.WriteFile(overlay, testkit.Value(json.Marshal(map[string]any{"Replace": replace})), 0o600))
	archive, err := goTool("list", "-overlay", overlay, "-export", "-f", "{{.Export}}", "./internal/tools/lint/probe")
	testkit.Must(t, err)
	symbols, err := goTool("tool", "nm", strings.TrimSpace(archive))
	testkit.Must(t, err)
	byPackage = map[string]int{}
	for _, m := range functionSymbol.FindAllStringSubmatch(symbols, -1) {
		total++
		byPackage[m[1]]++
	}
	return total, byPackage
}
