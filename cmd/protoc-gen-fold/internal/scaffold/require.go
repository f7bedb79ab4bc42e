package scaffold

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
)

var tools = []string{module + "/cmd/protoc-gen-fold", "google.golang.org/protobuf/cmd/protoc-gen-go"}

// addFold makes the module require fold, unless it does, and adds plugins as tools. It returns the options.proto of that version.
func (p project) addFold(plugins []string) ([]byte, error) {
	edit := []string{"go", "mod", "edit"}
	for _, tool := range plugins {
		edit = append(edit, "-tool", tool)
	}
	if _, err := p.output("go", "list", "-m", module); err != nil {
		require, err := source()
		if err != nil {
			return nil, err
		}
		edit = append(edit, require...)
	}
	if err := p.run(edit...); err != nil {
		return nil, err
	}
	// This fetches what fold and the plugins need. go mod tidy would fail if an earlier run has written main.go.
	if _, err := p.output(append([]string{"go", "list", "-deps", module}, plugins...)...); err != nil {
		return nil, err
	}
	return p.optionsText()
}

// optionsText returns the options.proto of the fold that the module requires.
func (p project) optionsText() ([]byte, error) {
	dir, err := p.foldDir()
	if err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(dir, "proto", filepath.FromSlash(options)))
}

// foldDir returns the folder of the fold that the module requires. flags are for go list.
func (p project) foldDir(flags ...string) (string, error) {
	dir, err := p.output(slices.Concat([]string{"go", "list", "-m", "-f", "{{.Dir}}"}, flags, []string{module})...)
	if err == nil && dir == "" {
		err = errors.New("the source of " + module + " is missing; run go mod download")
	}
	return dir, err
}

// foldSource returns the folder of the fold that the project will require: a checkout, or a read-only folder in the
// module cache. It changes nothing in the project, whose directory may be absent.
func (p project) foldSource(importPath string, inModule bool) (string, error) {
	if inModule {
		root := p.in(goModuleAround(p.dir))
		mod, err := root.goMod()
		if err != nil {
			return "", err
		}
		if mod.versions()[module] != "" {
			return root.foldDir("-mod=readonly")
		}
	}

	require, err := source()
	if err != nil {
		return "", fmt.Errorf("%w (after go mod init, if the directory is in no module)", err)
	}

	// A temporary module lets Go fetch fold, and check the project's name.
	temp, err := os.MkdirTemp("", "fold-init")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(temp)

	for _, args := range [][]string{{"init", importPath}, append([]string{"edit"}, require...), {"download", module}} {
		if _, err := p.in(temp).output(append([]string{"go", "mod"}, args...)...); err != nil {
			return "", err
		}
	}
	return p.in(temp).foldDir()
}

// source returns the flags of go mod edit that select the fold which this program was built from: a version, or a checkout.
func source() ([]string, error) {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Path == module && info.Main.Sum != "" {
		return []string{"-require", module + "@" + info.Main.Version}, nil
	}
	_, file, _, _ := runtime.Caller(0)
	checkout := filepath.Join(filepath.Dir(file), "..", "..", "..", "..")
	if _, err := os.Stat(filepath.Join(checkout, "go.mod")); err != nil || !filepath.IsAbs(checkout) {
		return nil, fmt.Errorf("can't find the checkout that this program was built from; with its path in FOLD, "+
			`run this in the directory, then init again: go mod edit -require %s@v0.0.0 -replace "%[1]s=$FOLD"`, module)
	}
	return []string{"-require", module + "@v0.0.0", "-replace", module + "=" + checkout}, nil
}
