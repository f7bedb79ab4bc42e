package scaffold

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/bufconfig"
)

// This file finds the proto files of a workspace that buf would refuse.

type protoFile struct {
	path         string
	name         string // as it is imported
	declarations string
}

var borrowedFolder = regexp.MustCompile(`^(google|buf|fold|validate|gogoproto|protoc-gen-\w+)/|third_party/`)

func (f protoFile) isBorrowed() bool     { return borrowedFolder.MatchString(f.name) }
func (f protoFile) hasTable() bool       { return strings.Contains(f.declarations, "(fold.v1.table)") }
func (f protoFile) importsOptions() bool { return strings.Contains(f.declarations, options) }

func (f protoFile) isOptions() bool {
	return strings.Contains(f.declarations, "packagefold.v1;") && strings.Contains(f.declarations, "messageTable{")
}

func (r *repository) protoFiles() (files []protoFile) {
	for _, m := range r.modules {
		walk(m.Path, func(path string, d fs.DirEntry) (enter bool) {
			if !d.IsDir() && filepath.Ext(path) == ".proto" && m.Has(path) {
				text, _ := os.ReadFile(path) // buf reports a file that can't be read
				files = append(files, protoFile{path, relative(m.Path, path), string(declarations(text))})
			}
			return true
		})
	}
	return files
}

// placeForOptions returns the workspace's copy of options.proto, or where the first one belongs.
func (r *repository) placeForOptions() (string, error) {
	if file := r.copyOf(options); file != "" {
		return file, nil
	}
	file, err := r.placeFor(options)
	files := r.protoFiles()
	if i := slices.IndexFunc(files, protoFile.isOptions); i >= 0 && err == nil {
		return "", fmt.Errorf("%s can't be imported as %s, and buf refuses a second copy; move it to %s",
			shown(files[i].path), options, shown(file))
	}
	return file, err
}

// duplicateNotes names the copies that the workspace has too many.
func (r *repository) duplicateNotes(files []protoFile) (notes string) {
	for _, f := range files {
		name := f.name
		if f.isOptions() {
			name = options
		}
		if name != options && name != validateFile {
			continue
		}
		if kept := r.copyOf(name); kept != "" && kept != f.path {
			notes += fmt.Sprintf("buf refuses a workspace with two copies of %s. Delete %s: %s serves all modules.\n\n",
				name, shown(f.path), shown(kept))
		}
	}
	return notes
}

// vendorNote says if buf reads Go's vendor folder. Modules that fold needs have proto files that don't compile there.
func (r *repository) vendorNote(goDir string) string {
	list := filepath.Join(goDir, "vendor", "modules.txt")
	has := func(m bufconfig.Module) bool { return bufconfig.Within(m.Path, goDir) && m.Has(list) }
	if !exists(list) || !slices.ContainsFunc(r.modules, has) || !r.generates(list) {
		return ""
	}
	return fmt.Sprintf("buf would read the proto files of other Go modules in %s. "+
		"Add that folder to the excludes in buf.yaml.\n\n", shown(filepath.Dir(list)))
}
