package foldgen

import (
	"cmp"
	"fmt"
	"go/token"
	"go/types"
	"slices"

	"github.com/dave/jennifer/jen"
	"google.golang.org/protobuf/compiler/protogen"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
)

// locals are the names that generated functions give to receivers, parameters and variables. No import alias equals one.
var locals = []string{"addr", "b", "c", "ctx", "dst", "err", "events", "f", "h", "k", "key", "m", "ok", "opts", "r", "rows", "s", "t"}

// commonNames are the package-level names that every table has. g is its name in Go.
func commonNames(g string) []string {
	return []string{
		g + "Key", "Parse" + g + "Key", g + "Desc", g + "Row", g + "Rows", g + "Event", g + "Rev", g + "Prefix", g + "Option",
		g + "All", "Parse" + g, g + "Table", "Register" + g, g + "Hooks", "Unimplemented" + g + "Hooks", g + "HookFuncs",
		"With" + g + "Hooks", g + "Writer", "New" + g + "Writer",
	}
}

// names are the package-level names of a table's generated code, except for underName.
func (t *table) names() []string {
	names := commonNames(t.GoName)
	if !t.KeyOnly() {
		names = append(names, t.GoName+"KeyOf")
	}
	for n := 1; n < len(t.Vars); n++ {
		names = append(names, t.byName(n))
	}
	return names
}

// byName is the function for the prefix of the first n variables.
func (t *table) byName(n int) string {
	name := t.GoName + "By"
	for _, v := range t.Vars[:n] {
		name += v.GoName
	}
	return name
}

// nameParentPrefixes sets each table's underName. It gives way to all other names, since a schema that has one of them
// generated before this function existed.
func (m *model) nameParentPrefixes() {
	packages := map[protogen.GoImportPath]nameSet{}
	for _, t := range slices.SortedFunc(slices.Values(m.tables), byPlace) {
		if t.Singleton() || rowcodec.ParentSeparator(&t.Vars[len(t.Vars)-1]) == "" {
			continue
		}
		path := t.file.importPath
		if packages[path] == nil {
			packages[path] = m.namesWithBucketsAndImports(path)
		}
		t.underName = packages[path].free(t.GoName + "Under")
	}
}

// namesWithBucketsAndImports is namesIn, with the schemas of the package's buckets and whatever it may import.
func (m *model) namesWithBucketsAndImports(path protogen.GoImportPath) nameSet {
	taken, buckets := m.namesIn(path), map[string]bool{}
	for _, t := range m.tables {
		if t.file.importPath == path && t.From == "" && !buckets[t.Bucket] {
			buckets[t.Bucket] = true
			taken.free(schema.BucketGoName(t.Bucket))
		}
	}
	for _, f := range m.plugin.Files {
		taken[string(f.GoPackageName)] = true
	}
	return taken
}

// besideParams are the names that a function uses if it has parameters that are named after fields.
var besideParams = []string{"ctx", "dst", "err", "k", "m", "ok", "opts", "runtime", "t", "yield"}

// addParam appends the name of a field's parameter to params. A name that is taken gets underscores at its end.
func (e *emitter) addParam(params []string, goName string) []string {
	name, taken := lowerFirst(goName), slices.Concat(params, besideParams, e.imports)
	for slices.Contains(taken, name) || token.IsKeyword(name) || types.Universe.Lookup(name) != nil {
		name += "_"
	}
	return append(params, name)
}

// lowerFirst puts the first word of an exported name in lower case: NodeID → nodeID, URLPath → urlPath, ID → id.
func lowerFirst(name string) string {
	b := []byte(name)
	isUpper := func(i int) bool { return i < len(b) && b[i] >= 'A' && b[i] <= 'Z' }
	isLower := func(i int) bool { return i < len(b) && b[i] >= 'a' && b[i] <= 'z' }
	for i := 0; isUpper(i) && (i == 0 || !isLower(i+1)); i++ {
		b[i] += 'a' - 'A'
	}
	return string(b)
}

// setImports gives every import of the file its name. Ours and the standard library's come first, so that they are the
// same in all files; the user's follow by path. It returns the names of the user's.
func setImports(out *jen.File, f *file) (aliases []string) {
	taken := map[string]bool{}
	for _, name := range slices.Concat(types.Universe.Names(), locals, []string{"init"}) { // Go refuses an import named init
		taken[name] = true
	}
	for _, t := range f.tables {
		for _, name := range t.names() {
			taken[name] = true
		}
		for _, name := range t.matchNames() {
			taken[name] = true
		}
	}
	out.ImportName("net/netip", "netip")
	for _, std := range []string{"context", "iter"} {
		out.ImportName(std, std)
		taken[std] = true
	}
	out.ImportAlias(string(foldImport), "runtime")
	taken["runtime"] = true
	taken["fold"] = true // in comments it is the root package

	type imported struct {
		path protogen.GoImportPath
		name protogen.GoPackageName
	}
	var imports []imported
	add := func(path protogen.GoImportPath, name protogen.GoPackageName) {
		if path != f.importPath && path != foldImport {
			imports = append(imports, imported{path, name})
		}
	}
	add(f.proto.GoImportPath, f.proto.GoPackageName)
	for _, s := range f.streams {
		out.ImportNames(map[string]string{clientImport: "client", streamImport: "foldstream"})
		for _, name := range append(s.names(), "client", "foldstream") {
			taken[name] = true
		}
		add(s.message.GoIdent.GoImportPath, f.packageNames[s.message.GoIdent.GoImportPath])
	}
	for _, t := range f.tables {
		for _, fields := range t.fields {
			if len(fields) == 0 {
				continue // in the key only
			}
			if e := fields[len(fields)-1].Enum; e != nil {
				add(e.GoIdent.GoImportPath, f.packageNames[e.GoIdent.GoImportPath])
			}
		}
		for _, e := range t.indexEnums() {
			add(e.GoIdent.GoImportPath, f.packageNames[e.GoIdent.GoImportPath])
		}
	}
	slices.SortFunc(imports, func(a, b imported) int { return cmp.Compare(a.path, b.path) })
	for _, im := range slices.Compact(imports) {
		name := string(im.name)
		for i := 2; taken[name] || token.IsKeyword(name) || jen.IsReservedWord(name); i++ {
			if i == 2 {
				name += "pb"
				continue
			}
			name = fmt.Sprintf("%spb%d", im.name, i-1)
		}
		taken[name] = true
		out.ImportAlias(string(im.path), name)
		aliases = append(aliases, name)
	}
	return aliases
}
