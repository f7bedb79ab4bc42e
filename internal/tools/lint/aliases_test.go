package lint

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// For an alias, go doc shows neither fields nor methods. So its comment lists them, and these tests keep that true.

// unlistedMethods are called through the standard library or fold.Hint.
var unlistedMethods = []string{"Error", "Is", "Unwrap", "Hint", "Format", "AppendBinary", "UnmarshalBinary"}

// rareAliases need no list.
var rareAliases = []string{"ReconcileStatus", "ReconcileFailure"}

// partialList is in the comment of a type that has too many members to list them all.
const partialList = "For the rest, see ["

func TestAliasesListTheirMembers(t *testing.T) {
	t.Parallel()
	all := declaredTypes{}
	for name, typ := range all.in(t, ".") {
		if !specOf(typ).Assign.IsValid() || slices.Contains(rareAliases, name) {
			continue
		}
		members, listed := all.members(t, ".", name), listedMembers(typ.Doc)
		for _, line := range listed {
			if !slices.Contains(members, line) {
				t.Errorf("the comment of fold.%s lists %q, but the type has %q", name, line, members)
			}
		}
		if len(listed) > 0 && strings.Contains(typ.Doc, partialList) {
			continue
		}
		for _, member := range members {
			if !slices.Contains(listed, member) {
				t.Errorf("the comment of fold.%s needs an indented line %q", name, member)
			}
		}
	}
}

func TestGeneratedAliasesNameTheirMembers(t *testing.T) {
	t.Parallel()
	const dir = "examples/routes/gen/routes/v1/routesv1fold"
	all := declaredTypes{}
	for _, name := range []string{"RouteEvent", "RouteRow", "RouteRev"} {
		members := all.members(t, dir, name)
		if len(members) == 0 {
			t.Fatalf("found no member of %s", name)
		}
		for _, member := range members {
			if !slices.Contains(wordsOf(all.in(t, dir)[name].Doc), wordsOf(member)[0]) {
				t.Errorf("the comment of %s does not name %q", name, member)
			}
		}
	}
}

func wordsOf(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsLetter(r) })
}

// listedMembers returns the indented lines of a comment, without their remarks and padding.
func listedMembers(comment string) (listed []string) {
	for line := range strings.Lines(comment) {
		if strings.HasPrefix(line, "\t") {
			member, _, _ := strings.Cut(line, "//")
			listed = append(listed, strings.Join(strings.Fields(member), " "))
		}
	}
	return listed
}

// declaredTypes has the exported types of the packages that have been parsed, by folder and name.
type declaredTypes map[string]map[string]*doc.Type

func (d declaredTypes) in(t *testing.T, dir string) map[string]*doc.Type {
	if d[dir] != nil {
		return d[dir]
	}
	p, positions := packages(t)[dir], token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	page, err := doc.NewFromFiles(positions, files, p.ImportPath)
	if err != nil {
		t.Fatal(err)
	}
	d[dir] = map[string]*doc.Type{}
	for _, typ := range page.Types {
		d[dir][typ.Name] = typ
	}
	return d[dir]
}

func specOf(typ *doc.Type) *ast.TypeSpec { return typ.Decl.Specs[0].(*ast.TypeSpec) }

// members returns the exported fields and methods of a type, such as "Key K" and "Len() int". It follows aliases.
func (d declaredTypes) members(t *testing.T, dir, name string) (members []string) {
	if dir == "runtime" && name == "Rows" { // an iterator's comment lists the members of what it yields
		name = "Row"
	}
	typ := d.in(t, dir)[name]
	if typ == nil {
		t.Fatalf("%s has no type %s", dir, name)
	}
	spec := specOf(typ)
	if spec.Assign.IsValid() {
		dir, name = aliasTarget(t, dir, spec)
		return d.members(t, dir, name)
	}
	add := func(name string, of ast.Expr) {
		if _, isMethod := of.(*ast.FuncType); !isMethod {
			members = append(members, name+" "+types.ExprString(of))
		} else if !slices.Contains(unlistedMethods, name) {
			members = append(members, name+strings.TrimPrefix(types.ExprString(of), "func"))
		}
	}
	var fields []*ast.Field
	switch literal := spec.Type.(type) {
	case *ast.StructType:
		fields = literal.Fields.List
	case *ast.InterfaceType:
		fields = literal.Methods.List
	}
	for _, field := range fields {
		for _, name := range field.Names {
			add(name.Name, field.Type)
		}
	}
	for _, method := range typ.Methods {
		add(method.Name, method.Decl.Type)
	}
	return members
}

// aliasTarget returns the folder and the name of the type for which an alias in the folder from stands.
func aliasTarget(t *testing.T, from string, alias *ast.TypeSpec) (dir, name string) {
	target, _, _ := strings.Cut(types.ExprString(alias.Type), "[")
	qualifier, name, isImported := strings.Cut(target, ".")
	if !isImported {
		return from, target
	}
	for _, imported := range packages(t)[from].Imports {
		if dir, ok := inModule(imported); ok && path.Base(dir) == qualifier {
			return dir, name
		}
	}
	t.Fatalf("%s of %s stands for %s, which is outside the module", alias.Name, from, target)
	return "", ""
}
