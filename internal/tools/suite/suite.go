// Package suite reads the source of the repository's tests, and says which tier each is in and how it waits.
//
// It follows names, without types. A method counts as called by a test that names both the method and its type, directly
// or through helpers. So it may find a call that never happens.
package suite

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	module  = "github.com/typedfold/fold/"
	testkit = "internal/testkit"
)

// Suite is the tests of a module, with their helpers.
type Suite struct {
	Tests []*Test // by folder and name

	positions *token.FileSet
	byName    map[name][]*declaration
}

// Test is a test, an example or a fuzz target.
type Test struct {
	Dir, Name string

	secondOnly   bool           // the first tier does not compile it
	declarations []*declaration // its own, and all that it reaches
	names        map[name]bool  // what those mention
}

// name is a name in the top level of a folder. The folder of another module's package is its import path. A method has a
// dot before its name, and no folder.
type name struct{ dir, name string }

// declaration is a function, a method, a type, a variable or a constant.
type declaration struct {
	node     ast.Node
	file     *file
	receiver name // of a method
	mentions []name
}

type file struct {
	*ast.File
	dir     string
	builds  bool              // see matchesBuild
	inFirst bool              // it also builds with firstTierTag
	imports map[string]string // folders, by the names of their packages
}

var testName = regexp.MustCompile(`^(Test|Example|Fuzz)($|[^a-z])`)

// Load parses the test files and test kits below the root of a module, whatever their build tags.
func Load(root fs.FS) (*Suite, error) {
	s := &Suite{positions: token.NewFileSet(), byName: map[name][]*declaration{}}
	err := fs.WalkDir(root, ".", func(at string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && at != "." && (d.Name()[0] == '.' || d.Name() == "testdata" || d.Name() == "gen"):
			return fs.SkipDir
		case strings.HasSuffix(at, "_test.go") || isKit(at) && strings.HasSuffix(at, ".go"):
			return s.parse(root, at)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for n, declarations := range s.byName {
		if testName.MatchString(n.name) && slices.ContainsFunc(declarations, isFunction) {
			s.Tests = append(s.Tests, s.follow(n))
		}
	}
	slices.SortFunc(s.Tests, func(a, b *Test) int { return strings.Compare(a.String(), b.String()) })
	return s, nil
}

func isKit(at string) bool {
	return strings.HasPrefix(at, testkit+"/") || strings.HasPrefix(at, "examples/internal/exampletest/")
}

func isFunction(d *declaration) bool {
	_, ok := d.node.(*ast.FuncDecl)
	return ok
}

func (s *Suite) parse(root fs.FS, at string) error {
	text, err := fs.ReadFile(root, at)
	if err != nil {
		return err
	}
	parsed, err := parser.ParseFile(s.positions, at, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	f := &file{File: parsed, dir: path.Dir(at), imports: map[string]string{}}
	if f.builds, err = matchesBuild(root, at); err != nil {
		return err
	}
	if f.inFirst, err = matchesBuild(root, at, firstTierTag); err != nil {
		return err
	}
	for _, spec := range f.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value)
		as := path.Base(imported)
		if spec.Name != nil {
			as = spec.Name.Name
		}
		f.imports[as] = strings.TrimPrefix(imported, module)
	}
	for _, d := range f.Decls {
		s.declare(f, d)
	}
	return nil
}

func (s *Suite) declare(f *file, node ast.Node) {
	d := &declaration{node: node, file: f}
	var names []name
	switch node := node.(type) {
	case *ast.GenDecl:
		for _, spec := range node.Specs {
			s.declare(f, spec)
		}
		return
	case *ast.FuncDecl:
		names = []name{{f.dir, node.Name.Name}}
		if node.Recv != nil {
			names, d.receiver = []name{{"", "." + node.Name.Name}}, f.mentions(node.Recv.List[0].Type)[0]
		}
	case *ast.TypeSpec:
		names = []name{{f.dir, node.Name.Name}}
	case *ast.ValueSpec:
		for _, n := range node.Names {
			names = append(names, name{f.dir, n.Name})
		}
	}
	d.mentions = f.mentions(node)
	for _, n := range names {
		s.byName[n] = append(s.byName[n], d)
	}
}

// mentions returns the names in a piece of code, in order.
func (f *file) mentions(node ast.Node) (names []name) {
	ast.Inspect(node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			names = append(names, name{f.dir, n.Name})
		case *ast.SelectorExpr:
			// A variable may hide a package, so this can be a method even if it looks like an imported name.
			names = append(append(names, f.mentions(n.X)...), f.nameOf(n), name{"", "." + n.Sel.Name})
			return false
		}
		return true
	})
	return names
}

// nameOf returns the top-level name that an expression stands for, or the zero name.
func (f *file) nameOf(e ast.Expr) name {
	switch e := e.(type) {
	case *ast.Ident:
		return name{f.dir, e.Name}
	case *ast.SelectorExpr:
		if x, ok := e.X.(*ast.Ident); ok && f.imports[x.Name] != "" {
			return name{f.imports[x.Name], e.Sel.Name}
		}
	}
	return name{}
}

// follow collects all that a test reaches.
func (s *Suite) follow(test name) *Test {
	t := &Test{Dir: test.dir, Name: test.name, secondOnly: s.secondOnly(test), names: map[name]bool{}}
	reached := map[*declaration]bool{}
	waiting := map[name][]*declaration{} // methods that were named before their type
	for queue := []name{test}; len(queue) > 0; queue = queue[1:] {
		n := queue[0]
		if t.names[n] {
			continue
		}
		t.names[n] = true
		for _, d := range slices.Concat(s.byName[n], waiting[n]) {
			if d.receiver != (name{}) && !t.names[d.receiver] {
				waiting[d.receiver] = append(waiting[d.receiver], d)
				continue
			}
			reached[d] = true
			queue = append(queue, d.mentions...)
		}
	}
	t.declarations = slices.Collect(maps.Keys(reached))
	return t
}

// String returns the folder and the name, with a space between them.
func (t *Test) String() string { return t.Dir + " " + t.Name }

// InSecondTier reports whether the test does more in the second tier than in the first.
func (t *Test) InSecondTier() bool {
	return t.names[name{testkit, "IsLong"}] || t.secondOnly
}

// MaySkip reports whether the first tier skips the test, or a part of it.
func (t *Test) MaySkip() bool {
	return t.names[name{testkit, "Long"}] || t.secondOnly
}
