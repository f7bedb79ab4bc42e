package scaffold

import (
	"cmp"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file says what the repository's other plugins and templates need, once a proto file imports the options.

var (
	// otherLanguage matches the name of a plugin whose code may import that of the options.
	otherLanguage = regexp.MustCompile(`(^|[-_/=])(c|cc|cpp|nanopb|csharp|dart|elixir|es|js|ts|typescript|node|web|` +
		`java|kotlin|scala|scalapb|objc|php|py|pyi|mypy|python|betterproto|rbi|rbs|ruby|rust|swift)($|[-_:@.])`)
	// goLanguage matches the name of a plugin that writes Go.
	goLanguage = regexp.MustCompile(`(^|[-_/=])(go|gogo\w*|gateway|vtproto\w*|twirp)($|[-_:@.])`)
	// otherGoRuntime matches the name of a plugin whose messages lack the reflection of protoc-gen-go.
	otherGoRuntime = regexp.MustCompile(`(^|[-/])(gogo\w*|gofast|gocosmos|go-lite)($|[:@.])`)
)

// name returns what the user calls the plugin.
func (p *bufPlugin) name() string {
	if names := slices.Concat(p.Remote, p.Plugin, p.Name, p.ProtocBuiltin); len(names) > 0 {
		return names[0]
	}
	name := ""
	for _, word := range p.Local {
		if name = filepath.Base(word); strings.HasPrefix(name, "protoc-gen-") {
			break
		}
	}
	return name
}

// writes reports whether the plugin's option lang, or else its name, matches a language.
func (p *bufPlugin) writes(language *regexp.Regexp) bool {
	return language.MatchString(cmp.Or(optionValue(p.options(), "lang"), p.name()))
}

func (t *bufTemplate) writesGo() bool {
	return t.goPlugin() != nil || slices.ContainsFunc(t.Plugins, func(p bufPlugin) bool { return p.writes(goLanguage) })
}

// stripsOptions reports whether a list of exclude_types has one of fold's.
func stripsOptions(excluded []string) bool {
	return slices.ContainsFunc(excluded, isFoldType)
}

func isFoldType(name string) bool {
	return strings.HasPrefix(name+".", "fold.v1.") || name == "fold.**"
}

func (t *bufTemplate) inputStripsOptions() bool {
	return slices.ContainsFunc(t.Inputs, func(in bufInput) bool { return stripsOptions(in.ExcludeTypes) })
}

// goNotes names what would keep the Go code of the messages from working with tables.
func (t *bufTemplate) goNotes() (notes string) {
	p := t.goPlugin()
	if p == nil {
		if i := slices.IndexFunc(t.Plugins, func(p bufPlugin) bool { return p.writes(otherGoRuntime) }); i >= 0 {
			return fmt.Sprintf("Tables need the messages of protoc-gen-go, and can't use those of %s. "+
				"Give their proto files a go_package of their own.\n\n", t.Plugins[i].name())
		}
		return ""
	}
	own := t.foldPlugin()
	if stripsOptions(p.ExcludeTypes) || t.inputStripsOptions() || own != nil && stripsOptions(own.ExcludeTypes) {
		notes += fmt.Sprintf("In %s, exclude_types strips fold's options from the Go code, which needs them. "+
			"Keep it only in the entries of plugins for other languages.\n\n", shown(t.file))
	}
	if mapped := optionValue(p.options(), "M"+options); mapped != "" && !strings.HasPrefix(mapped, module+"/") {
		notes += fmt.Sprintf("In %s, remove the opt M%s. That file's Go code is fold's.\n\n", shown(t.file), options)
	}
	switch {
	case p.IncludeImports && optionValue(p.options(), "module") != "":
		notes += "protoc-gen-go has include_imports and the opt module, " +
			"so it fails once fold's options are imported. " +
			"Remove include_imports, and name what it generated under inputs.\n\n"
	case p.IncludeImports:
		notes += "protoc-gen-go has include_imports, so it writes an options.pb.go too. " +
			"Don't import that package: the program would panic at its start.\n\n"
	}
	return notes
}

// languageNotes names the plugins for other languages whose code would import options that nobody generates.
// imported says whether a proto file imports the options yet.
func (r *repository) languageNotes(imported bool) (notes string) {
	t := r.template
	var lacking []string
	for _, p := range t.Plugins {
		strips := stripsOptions(p.ExcludeTypes) || t.inputStripsOptions()
		if strips && !imported {
			notes = fmt.Sprintf("buf refuses the exclude_types of %s until a proto file imports %q.\n\n",
				shown(t.file), options)
		}
		if p.writes(otherLanguage) && !strips && !p.IncludeImports {
			lacking = append(lacking, p.name())
		}
	}
	if len(lacking) == 0 {
		return notes
	}
	notes += fmt.Sprintf("In %s, the code of these plugins would import fold's options, which are not generated: %s.\n",
		shown(t.file), strings.Join(lacking, ", "))
	switch {
	case t.isV1():
		return notes + "Run them from a template of their own, with --include-imports.\n" +
			"Or change to version 2 with buf config migrate, and give each of them exclude_types: [fold.v1].\n\n"
	case len(t.Inputs) > 1 || len(r.inputs()) > 1: // buf refuses to exclude a type that one input lacks
		return notes + "Add this line to the entry of each:\n\n    include_imports: true\n\n"
	}
	return notes + "Together with your first table, add this line to the entry of each:\n\n" +
		"    exclude_types: [fold.v1]\n\n"
}

// siblings returns the same workspace with each of its other templates.
func (r *repository) siblings() (all []*repository) {
	root := cmp.Or(gitRoot(r.start), r.template.dir())
	add := func(dir string) {
		for _, name := range templatesIn(dir) {
			t, err := readTemplate(filepath.Join(dir, name))
			if err != nil || t.file == r.template.file || !t.isLocal() {
				continue
			}
			other := &repository{template: t, start: r.start}
			if other.findModules() == nil && other.workspace() == r.workspace() {
				all = append(all, other)
			}
		}
	}
	add(root)
	walk(root, func(path string, d fs.DirEntry) (enter bool) {
		if d.IsDir() {
			add(path)
		}
		return strings.Count(relative(root, path), "/") < searchDepth-1
	})
	return all
}

// siblingNotes returns what the workspace's other templates lack.
func (r *repository) siblingNotes(files []protoFile) (notes string) {
	imported := slices.ContainsFunc(files, protoFile.importsOptions)
	for _, other := range r.siblings() {
		t := other.template
		sharesFiles := slices.ContainsFunc(files, func(f protoFile) bool {
			return (f.importsOptions() || !imported) && r.generates(f.path) && other.generates(f.path)
		})
		if t.writesGo() {
			lines := other.inputLines()
			if sharesFiles {
				lines += other.managedLines()
			}
			notes += t.linesNote(lines) + other.commandNotes()
		}
		if sharesFiles && (t.writesGo() || !other.generates(r.copyOf(options))) {
			notes += other.languageNotes(imported)
		}
	}
	return notes
}
