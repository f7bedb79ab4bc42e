package scaffold

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// This file reads a user's Go modules, and completes their go.sum.

// goFile is a go.mod or a go.work.
type goFile struct {
	Module  moduleVersion
	Go      string
	Require []moduleVersion
	Replace []struct{ Old, New moduleVersion }
	Tool    []struct{ Path string }
	Use     []struct{ DiskPath string }
}

type moduleVersion struct{ Path, Version string }

// readGoFile reads a file of the kind "mod" or "work".
func (p project) readGoFile(kind, file string) (f goFile, err error) {
	text, err := p.output("go", kind, "edit", "-json", file)
	if err == nil {
		err = json.Unmarshal([]byte(text), &f)
	}
	return f, err
}

func (p project) goMod() (goFile, error) { return p.readGoFile("mod", p.path("go.mod")) }

// versions returns the required versions by module.
func (f goFile) versions() map[string]string {
	versions := map[string]string{}
	for _, m := range f.Require {
		versions[m.Path] = m.Version
	}
	return versions
}

// folderOf returns the folder that replaces a module, or "". dir is the folder of f.
func (f goFile) folderOf(module, dir string) string {
	for _, r := range f.Replace {
		if r.Old.Path == module && r.New.Version == "" {
			return resolve(dir, r.New.Path)
		}
	}
	return ""
}

// requires reports whether a package is in a required module, and not in the module itself.
func (f goFile) requires(pkg string) bool {
	isOwn := inPath(f.Module.Path, pkg)
	return slices.ContainsFunc(f.Require, func(m moduleVersion) bool {
		return inPath(m.Path, pkg) && (!isOwn || inPath(f.Module.Path, m.Path))
	})
}

// inPath reports whether an import path is prefix or is below it.
func inPath(prefix, path string) bool { return strings.HasPrefix(path+"/", prefix+"/") }

func isGoModule(dir string) bool { return exists(filepath.Join(dir, "go.mod")) }

// completeSums adds to go.mod and go.sum what the module's packages, tests and tools need, and what tables will need.
// go mod tidy would also drop what only generated code needs, and that code may not be there now.
func (p project) completeSums() error {
	mod, err := p.goMod()
	if err != nil {
		return err
	}
	// Go completes go.mod only for what the module's own packages import. So it is shown one that imports everything.
	const folder = "./fold-init-imports"
	source := "package imports\n"
	for _, pkg := range append(importsBelow(p.dir), module) {
		if mod.requires(pkg) {
			source += fmt.Sprintf("import _ %q\n", pkg)
		}
	}
	temp, err := os.MkdirTemp("", "fold-init")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	overlay, err := writeOverlay(temp, folder+"/imports.go", source)
	if err != nil {
		return err
	}
	for _, system := range []string{"linux", "darwin", "windows"} {
		env := append(aloneEnv(), "GOOS="+system, "GOARCH=amd64", "CGO_ENABLED=1")
		if _, err := p.outputWith(env, "go", "list", "-e", "-deps", "-overlay", overlay, folder, "tool"); err != nil {
			return err
		}
	}
	return nil
}

// writeOverlay writes into dir what makes the go command see a file that is not there. It returns the flag's value.
func writeOverlay(dir, name, source string) (string, error) {
	overlay, actual := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "source.go")
	text, err := json.Marshal(map[string]any{"Replace": map[string]string{name: actual}})
	return overlay, errors.Join(err, os.WriteFile(overlay, text, 0o600), os.WriteFile(actual, []byte(source), 0o600))
}

// importsBelow returns what the Go files of a module import, whatever their build tags are.
func importsBelow(dir string) []string {
	imports := map[string]bool{}
	walk(dir, func(path string, d fs.DirEntry) (enter bool) {
		if d.IsDir() {
			return !isGoModule(path) && !strings.HasPrefix(d.Name(), "_")
		}
		if filepath.Ext(path) != ".go" || contains(path, "//go:build ignore") { // as go mod tidy does
			return false
		}
		if file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly); err == nil {
			for _, spec := range file.Imports {
				imports[strings.Trim(spec.Path.Value, "\"`")] = true
			}
		}
		return false
	})
	return slices.Sorted(maps.Keys(imports))
}

// dependents returns the other modules of the git repository that take the module from its folder.
// Their go.mod must follow each change of its requirements.
func (p project) dependents(modulePath string) (found []project) {
	root := gitRoot(p.dir)
	if root == "" {
		return nil
	}
	walk(root, func(path string, d fs.DirEntry) (enter bool) {
		other := p.in(filepath.Dir(path))
		if d.Name() != "go.mod" || other.dir == p.dir || !contains(path, modulePath) {
			return true
		}
		mod, err := other.goMod()
		if err == nil && mod.versions()[modulePath] != "" && mod.folderOf(modulePath, other.dir) == p.dir {
			found = append(found, other)
		}
		return true
	})
	return found
}

// aloneEnv makes the go command work on go.mod alone, without a workspace or a vendor folder.
func aloneEnv() []string {
	return []string{"GOWORK=off", "GOFLAGS=" + os.Getenv("GOFLAGS") + " -mod=mod"}
}
