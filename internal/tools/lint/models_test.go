package lint

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

const modelsPackage = "internal/proof/modelcheck/models"

// notDecisions lists the functions of the product that only models call, each with its reason.
var notDecisions = map[string]string{
	"(*" + module + "/internal/machine.M).AppendState":      "the checker compares states",
	"(*" + module + "/internal/machine.M).Clone":            "the checker copies states",
	"(*" + module + "/internal/fold/reconcile.Queue).Clone": "the checker copies states",
}

// A model proves nothing about the product if it calls a function of which the product has its own version.
func TestModelledDecisionsShip(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	callsIn := typeChecker(t)
	product, modelled := callGraph{}, map[string]bool{}
	for at, p := range packages(t) {
		if isProduct(at) {
			maps.Copy(product, callsIn(p))
		}
	}
	for _, callees := range callsIn(packages(t)[modelsPackage]) {
		for _, callee := range callees {
			modelled[callee] = true
		}
	}
	if len(modelled) < 100 {
		t.Fatalf("the models call only %d functions of the product", len(modelled))
	}
	decisions := maps.Clone(modelled)
	for name := range callsIn(packages(t)["runtime/protocol"]) { // released functions stay, also when nothing calls them
		decisions[name] = true
	}
	unused := slices.DeleteFunc(product.unused(decisions), func(name string) bool { return !modelled[name] })
	for _, name := range unused {
		if notDecisions[name] == "" {
			t.Errorf("only models call %s; let the product call it too, or let the model call what the product does", name)
		}
	}
	for name := range notDecisions {
		if !slices.Contains(unused, name) {
			t.Errorf("%s needs no exception", name)
		}
	}
}

func isProduct(at string) bool {
	return !under(at, testKits...) && !under(at, "examples", "internal/proof", "internal/tools", "cmd/protoc-gen-fold")
}

// callGraph has, for each function, the functions of the product that it names. The key of a package's variables is its path.
type callGraph map[string][]string

// typeChecker returns a function that reads the calls of a package.
func typeChecker(t *testing.T) func(*pkg) callGraph {
	compiled := map[string]string{}
	for line := range strings.Lines(testkit.Value(goTool("list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./..."))) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		compiled[path] = file
	}
	set := token.NewFileSet()
	config := types.Config{Importer: importer.ForCompiler(set, "gc", func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) })}
	return func(p *pkg) callGraph {
		var files []*ast.File
		for _, name := range p.GoFiles {
			files = append(files, testkit.Value(parser.ParseFile(set, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)))
		}
		info := &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
		_, err := config.Check(p.ImportPath, set, files, info)
		testkit.Must(t, err)
		return callsOf(p.ImportPath, files, info)
	}
}

func callsOf(path string, files []*ast.File, info *types.Info) callGraph {
	calls := callGraph{}
	for _, file := range files {
		for _, d := range file.Decls {
			caller := path
			if fn, ok := d.(*ast.FuncDecl); ok {
				caller = info.Defs[fn.Name].(*types.Func).FullName()
			}
			for node := range ast.Preorder(d) {
				id, _ := node.(*ast.Ident)
				if callee, ok := info.Uses[id].(*types.Func); ok && callee.Pkg() != nil {
					if at, own := inModule(callee.Pkg().Path()); own && isProduct(at) {
						calls[caller] = append(calls[caller], callee.Origin().FullName())
					}
				}
			}
		}
	}
	return calls
}

// unused returns the decisions that no other code reaches. A call from one unused function to another does not count.
func (g callGraph) unused(decisions map[string]bool) []string {
	left := maps.Clone(decisions)
	var reach func(caller string)
	reach = func(caller string) {
		for _, callee := range g[caller] {
			if left[callee] {
				delete(left, callee)
				reach(callee)
			}
		}
	}
	for caller := range g {
		if !decisions[caller] {
			reach(caller)
		}
	}
	return slices.Sorted(maps.Keys(left))
}

func TestUnusedDecisionsAreFound(t *testing.T) {
	g := callGraph{"product": {"direct"}, "direct": {"indirect"}, "orphan": {"called by an orphan", "orphan"}}
	got := g.unused(map[string]bool{"direct": true, "indirect": true, "orphan": true, "called by an orphan": true})
	if want := []string{"called by an orphan", "orphan"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
