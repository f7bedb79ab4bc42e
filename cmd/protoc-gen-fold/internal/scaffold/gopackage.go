package scaffold

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/bufconfig"
)

// This file finds a go_package that is not the import path of the generated folder. That does not disturb
// protoc-gen-go, but the tables import their messages by it.

var (
	moduleLine      = regexp.MustCompile(`(?m)^\s*module\s+"?([^\s"]+)`)
	goPackageOption = regexp.MustCompile(`optiongo_package=["']([^"']*)`) // in the result of declarations
)

// WrongPackages returns a warning for each file whose tables can't import their messages. The plugin runs in dir with
// that parameter. goPackages has the go_package of each file with tables.
func WrongPackages(dir, parameter string, goPackages map[string]string) (warnings []string) {
	if len(goPackages) == 0 {
		return nil
	}
	r, _ := repositoryAround(dir) // buf reports what is wrong with its files
	if r == nil {
		return nil
	}
	if p := r.template.foldPlugin(); p == nil || strings.Join(p.Opt, ",") != parameter { // another template is running
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(goPackages)) {
		if text := r.template.wrongPackage(name, goPackages[name]); text != "" {
			warnings = append(warnings, name+": fold: warning: "+text)
		}
	}
	return warnings
}

// packageNotes is WrongPackages for init. Before the first table, it names one file that could not have any.
func (r *repository) packageNotes(files []protoFile) (notes string) {
	hasTables := slices.ContainsFunc(files, protoFile.hasTable)
	for _, f := range files {
		if hasTables && !f.hasTable() || f.isBorrowed() || !r.generates(f.path) {
			continue
		}
		if r.template.managesGoPackage(f.name) { // only the plugin sees what buf makes of it
			continue
		}
		goPackage := ""
		if m := goPackageOption.FindStringSubmatch(f.declarations); m != nil {
			goPackage = m[1]
		}
		if text := r.template.wrongPackage(f.name, goPackage); text != "" {
			notes += shown(f.path) + ": " + text + "\n\n"
			if !hasTables {
				break
			}
		}
	}
	return notes
}

// wrongPackage says why tables of a proto file could not import its messages, or returns "".
func (t *bufTemplate) wrongPackage(name, goPackage string) string {
	if p := t.foldPlugin(); t.goPlugin() == nil || p != nil && slices.Contains(p.options(), "package_suffix=") {
		return ""
	}
	_, opt := t.goOutput()
	imported, _, _ := strings.Cut(cmp.Or(optionValue(opt, "M"+name), goPackage), ";")
	folder := filepath.Join(t.out(), path.Dir(name))
	if optionValue(opt, "paths") != "source_relative" {
		folder = filepath.Join(t.out(), strings.TrimPrefix(imported, optionValue(opt, "module")))
	}
	actual := importPathOf(folder)
	if imported == "" || actual == "" || actual == imported {
		return ""
	}
	messages := strings.TrimSuffix(path.Base(name), ".proto") + ".pb.go"
	if exists(filepath.Join(folder, relative(actual, imported), messages)) { // a script has moved them there
		return ""
	}
	return fmt.Sprintf("go_package is %q, but the messages are generated into %q, so tables can't import them\n"+
		"    hint: correct go_package, or give protoc-gen-fold the opt package_suffix= "+
		"to put the tables into the package of the messages", imported, actual)
}

// goModuleAround returns the folder of the Go module that has dir, or "".
func goModuleAround(dir string) string {
	around := bufconfig.Ancestors(dir)
	if i := slices.IndexFunc(around, isGoModule); i >= 0 {
		return around[i]
	}
	return ""
}

// importPathOf returns that of a folder, or "" if it is in no Go module.
func importPathOf(dir string) string {
	root := goModuleAround(dir)
	if root == "" {
		return ""
	}
	text, _ := os.ReadFile(filepath.Join(root, "go.mod")) // one that can't be read names no module
	m := moduleLine.FindSubmatch(text)
	if m == nil {
		return ""
	}
	return path.Join(string(m[1]), relative(root, dir))
}
