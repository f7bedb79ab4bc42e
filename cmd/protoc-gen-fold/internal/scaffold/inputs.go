package scaffold

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/bufconfig"
)

// This file says which files a template generates, and keeps the copies out of them without adding any others.

// bufInput is an entry of a template's inputs, or the input of a command.
type bufInput struct {
	Directory    string
	ProtoFile    string `yaml:"proto_file"`
	Paths        []string
	ExcludePaths []string `yaml:"exclude_paths"`
	ExcludeTypes []string `yaml:"exclude_types"`

	script string // the file that has the command
	// unknown says that the user gives buf some part of Directory.
	unknown bool
}

// local returns the input's folder or file. It is "" for a remote module or an archive.
func (in bufInput) local() string { return cmp.Or(in.Directory, in.ProtoFile) }

// namedInputs returns the local inputs that the scripts or the template name.
func (t *bufTemplate) namedInputs() []bufInput {
	return slices.DeleteFunc(slices.Concat(t.commands, t.Inputs), func(in bufInput) bool { return in.local() == "" })
}

// isLocal reports whether the template generates files of the repository.
func (t *bufTemplate) isLocal() bool { return len(t.Inputs) == 0 || len(t.namedInputs()) > 0 }

// inputs returns the local inputs of the template. If none is named, that is the folder in which buf runs.
func (r *repository) inputs() []bufInput {
	t := r.template
	if named := t.namedInputs(); len(named) > 0 || !t.isLocal() {
		return named
	}
	var in bufInput
	if t.isV1() && len(t.commands) > 0 {
		in = t.commands[0]
	}
	in.Directory = "."
	isBelow := func(m bufconfig.Module) bool { return bufconfig.Within(t.dir(), m.Path) }
	if !bufconfig.Within(r.workspace(), t.dir()) || !slices.ContainsFunc(r.modules, isBelow) {
		in.Directory, in.unknown = relative(t.dir(), r.workspace()), len(r.modules) > 1
	}
	return []bufInput{in}
}

// selects reports whether an input of the template has a file or a whole folder.
func (t *bufTemplate) selects(in bufInput, path string) bool {
	holds := func(name string) bool { return bufconfig.Within(t.path(name), path) }
	if !holds(in.local()) || slices.ContainsFunc(in.ExcludePaths, holds) {
		return false
	}
	return len(in.Paths) == 0 || slices.ContainsFunc(in.Paths, holds)
}

// generates reports whether any input of the template has a file.
func (r *repository) generates(file string) bool {
	return slices.ContainsFunc(r.inputs(), func(in bufInput) bool { return r.template.selects(in, file) })
}

// reads reports whether the template generates some files of a module.
func (r *repository) reads(m bufconfig.Module) bool {
	overlaps := func(name string) bool {
		path := r.template.path(name)
		return bufconfig.Within(path, m.Path) || bufconfig.Within(m.Path, path)
	}
	return slices.ContainsFunc(r.inputs(), func(in bufInput) bool {
		return overlaps(in.local()) && (len(in.Paths) == 0 || slices.ContainsFunc(in.Paths, overlaps))
	})
}

// toExclude returns the folders of the copies that an input has.
func (r *repository) toExclude(in bufInput) (folders []string) {
	for _, c := range r.copies() {
		if r.template.selects(in, filepath.Join(c.folder, filepath.Base(c.name))) {
			folders = append(folders, relative(r.template.dir(), c.folder))
		}
	}
	return folders
}

// needsFlags reports whether only the command line can exclude files from an input.
func (t *bufTemplate) needsFlags(in bufInput) bool { return t.isV1() || in.script != "" || in.unknown }

// inputLines keeps the copies from being generated.
func (r *repository) inputLines() string {
	t, text := r.template, ""
	note := " # this entry is there already"
	if len(t.Inputs) == 0 {
		note = " # buf generate ignores this entry if you give it a folder"
	}
	for _, in := range r.inputs() {
		folders := r.toExclude(in)
		if len(folders) == 0 || t.needsFlags(in) {
			continue
		}
		lines := []string{
			"directory: " + yamlText(in.Directory) + note,
			"exclude_paths: # the Go code of a copied file is in its own module",
		}
		for _, folder := range folders {
			lines = append(lines, "  - "+yamlText(folder))
		}
		text += item(t.indent("inputs"), lines...)
	}
	if text == "" {
		return ""
	}
	return "inputs:\n" + text
}

// commandNotes is inputLines for the inputs that need flags.
func (r *repository) commandNotes() (notes string) {
	const why = "The Go code of a copied file is in its own module."
	t := r.template
	for _, in := range r.inputs() {
		folders := r.toExclude(in)
		if len(folders) == 0 || !t.needsFlags(in) {
			continue
		}
		flags := "--exclude-path " + strings.Join(folders, " --exclude-path ")
		switch {
		case in.script != "":
			notes += fmt.Sprintf("%s So in %s, add this to buf generate:\n\n  %s\n\n", why, shown(in.script), flags)
		case in.unknown:
			notes += fmt.Sprintf("%s So where you run %s, add:\n\n  %s\n\n", why, shown(t.file), flags)
		default:
			command := []string{"buf", "generate"}
			if in.Directory != "." {
				command = append(command, in.Directory)
			}
			notes += fmt.Sprintf("%s Version 1 of %s can't leave it out, so generate with:\n\n  %s %s\n\n",
				why, shown(t.file), strings.Join(append(command, t.flags()...), " "), flags)
		}
	}
	return notes
}
