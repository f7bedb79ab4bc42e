package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/node/storedir"
	"github.com/typedfold/fold/internal/sys/container"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const (
	storeAuto   = "auto"
	storePebble = "pebble"
	storeLog    = "log"
)

// storeKind detects the kind of the store at path.
func storeKind(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", fileowner.Explain(err)
	}
	switch {
	case info.Mode().IsRegular():
		return storeLog, nil
	case !info.IsDir(): // opening a pipe would block
		return "", fmt.Errorf("%s: %w: it is neither a file nor a folder, but %v", path, store.ErrFormat, info.Mode().Type())
	}
	files, err := os.ReadDir(path)
	if err != nil {
		return "", fileowner.Explain(err)
	}
	for _, f := range files {
		switch {
		case f.Name() == logstore.ExportName:
			return storeLog, nil
		case strings.HasPrefix(f.Name(), "MANIFEST-"), strings.HasPrefix(f.Name(), "marker.manifest."):
			return storePebble, nil
		}
	}
	err = fmt.Errorf("%s: %w: it is neither a log file, nor a folder with %s or with a Pebble database", path, store.ErrFormat, logstore.ExportName)
	// ErrFormat's own hint suggests an empty directory, but this may be the parent of a good store.
	return "", &cli.Error{Code: codeOf(err), Err: err,
		Advice: "check the path; a running node shows its store on its status page"}
}

// checkedKind returns the kind of the store at path, or an error if another kind was requested.
func checkedKind(path, kind string) (string, error) {
	found, err := storeKind(path)
	if err == nil && kind != storeAuto && kind != found {
		return "", cli.Usage("leave out --store", "%s is not a %s store but a %s store", path, kind, found)
	}
	return found, err
}

// storeMemory returns nil for the default budget, or that of a small pod if the memory limit can't be read.
// A command has no flag for its budget, so a warning would have no remedy.
func storeMemory() *pebblestore.Memory {
	if _, err := container.Budget(0); err != nil {
		return &pebblestore.Memory{Bytes: 32 << 20}
	}
	return nil
}

// openStore opens a store, or an artifact's store, read-only.
func openStore(path, kind string) (_ store.Store, err error) {
	if isArtifact(path) {
		path = filepath.Join(path, artifact.DataName)
	}
	if kind, err = checkedKind(path, kind); err != nil {
		return nil, err
	}
	if kind == storeLog {
		s, err := logstore.Open(path, logstore.Options{ReadOnly: true})
		if err != nil {
			return nil, err
		}
		return s, nil
	}
	s, err := pebblestore.Open(path, pebblestore.Options{ReadOnly: true, Memory: storeMemory()})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// artifacts is a repair.Source of artifact directories, identified by path.
type artifacts struct {
	dirs    []string
	scratch string
}

var _ repair.Source = (*artifacts)(nil)

// at returns a source for the parent of dir, and the name of dir in it.
func (a *artifacts) at(dir string) (*artifact.LocalSource, string, error) {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return nil, "", err
	}
	take := artifact.Options{Kinds: []store.Kind{pebblestore.Kind(), logstore.Kind()}}
	return &artifact.LocalSource{Dir: filepath.Dir(abs), Artifact: take, Scratch: a.scratch}, filepath.Base(abs), nil
}

// Candidates describes the artifacts, the newest cursor first.
func (a *artifacts) Candidates(context.Context) ([]repair.Manifest, error) {
	var all []repair.Manifest
	for _, dir := range a.dirs {
		source, name, err := a.at(dir)
		if err != nil {
			return nil, err
		}
		m, err := source.Describe(name)
		if err != nil {
			return nil, err
		}
		m.ID = dir
		all = append(all, m)
	}
	slices.SortStableFunc(all, func(a, b repair.Manifest) int { return cmp.Compare(b.Cursor.Revision(), a.Cursor.Revision()) })
	return all, nil
}

// Fetch opens a copy of the directory m.ID.
func (a *artifacts) Fetch(ctx context.Context, m repair.Manifest) (repair.Artifact, error) {
	source, name, err := a.at(m.ID)
	if err != nil {
		return nil, err
	}
	return source.Fetch(ctx, repair.Manifest{ID: name})
}

// findStores replaces each argument that is a directory of overlapping processes with its current store. use is the command's
// usage line. Commands that take many targets poll them, and look for the store each time.
func findStores(ctx context.Context, use string, args []string) []string {
	names := strings.Fields(use)[1:]
	for i := range min(len(args), len(names)) {
		switch names[i] {
		case "DIR", "[DIR]", "DIR|URL", "A", "B":
			args[i] = storedir.Find(ctx, args[i])
		}
	}
	return args
}
