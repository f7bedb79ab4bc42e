package lint

import (
	"errors"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

const modelsPackage = "internal/proof/modelcheck/models"

// notDecisions lists the functions of the product that only models call, each with its reason.
var notDecisions = map[string]string{
	"(*" + module + "/internal/follow/machine.M).AppendState": "the checker compares states",
	"(*" + module + "/internal/follow/machine.M).Clone":       "the checker copies states",
	"(*" + module + "/internal/fold/reconcile.Queue).Clone":   "the checker copies states",
}

// A model proves nothing about the product if it calls a function of which the product has its own version.
func TestModelledDecisionsShip(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	code := &sources{own: packages(t), set: token.NewFileSet(), standard: importer.Default(), checked: map[string]*types.Package{}, calls: map[string]callGraph{}}
	product, modelled := callGraph{}, map[string]bool{}
	for at := range code.own {
		if isProduct(at) {
			maps.Copy(product, code.callsIn(at))
		}
	}
	for _, callees := range code.callsIn(modelsPackage) {
		for _, callee := range callees {
			modelled[callee] = true
		}
	}
	if len(modelled) < 100 {
		t.Fatalf("the models call only %d functions of the product", len(modelled))
	}
	decisions := maps.Clone(modelled)
	for name := range code.callsIn("runtime/protocol") { // public functions count, also when nothing calls them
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

// sources checks the types of the module's packages from their source, so that nothing has to be compiled.
type sources struct {
	own      map[string]*pkg
	set      *token.FileSet
	standard types.Importer
	checked  map[string]*types.Package
	calls    map[string]callGraph
}

// Import leaves out other modules. Expressions of their types then have errors. At worst that hides a caller, and fails the test.
func (s *sources) Import(path string) (*types.Package, error) {
	at, own := inModule(path)
	if first, _, _ := strings.Cut(path, "/"); !strings.Contains(first, ".") {
		return s.standard.Import(path)
	}
	if !own {
		return nil, errors.New("another module")
	}
	if s.checked[at] == nil {
		var files []*ast.File
		for _, name := range s.own[at].GoFiles {
			files = append(files, testkit.Value(parser.ParseFile(s.set, filepath.Join(s.own[at].Dir, name), nil, parser.SkipObjectResolution)))
		}
		info := &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
		s.checked[at], _ = (&types.Config{Importer: s, Error: func(error) {}}).Check(path, s.set, files, info)
		s.calls[at] = callsOf(path, files, info)
	}
	return s.checked[at], nil
}

func (s *sources) callsIn(at string) callGraph {
	testkit.Value(s.Import(s.own[at].ImportPath))
	return s.calls[at]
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
