package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// Only its owner can open a store's file. So a command must leave no file of its own user in the store of another.

// handOver gives a new store to the heir, if there is one. A failure is only a warning, since root can use the store.
func (p *program) handOver(heir *fileowner.Heir, path string) {
	if heir == nil {
		return
	}
	if err := heir.Give(path); err != nil {
		fmt.Fprintf(p.Stderr, "fold: warning: %v\n", err)
		return
	}
	fmt.Fprintf(p.Stderr, "note: %s belongs to %v, who owns the folder\n", path, heir.User)
}

// openForExport opens a store for writing, as an export needs. Of another user's store it opens a copy beside to.
func openForExport(path, kind, to string) (_ store.Store, err error) {
	files, err := storeFiles(path)
	if err != nil || isArtifact(path) || !slices.ContainsFunc(files, isOfAnotherUser) {
		return openWritable(path, kind) // which says what is wrong with the path
	}
	locked, err := openStore(path, kind)
	if err != nil {
		return nil, err
	}
	defer func() { _ = locked.Close() }() // nothing was written
	parent, err := folderOf(to)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(parent); err != nil { // NewScratch would create it
		return nil, fmt.Errorf("export to %s: %w", to, err)
	}
	scratch, err := artifact.NewScratch(parent)
	if err != nil {
		return nil, err
	}
	s, err := openCopy(path, filepath.Join(scratch.Dir(), artifact.DataName))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("copy the store: %w", err), scratch.Remove())
	}
	return &liveCopy{Store: s, path: path, release: scratch.Remove}, nil
}

func isOfAnotherUser(path string) bool {
	_, other := fileowner.Other(path)
	return other
}

// storeFiles returns the files that hold a store's rows.
func storeFiles(path string) (files []string, err error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}, err
	}
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if !e.IsDir() && (e.Name() == logstore.ExportName || (layout.Marker | layout.SetAside).Includes(e.Name())) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	return files, err
}

// openCopy copies a locked store to a new folder, and opens that for writing. It links no file, since a link would
// leave a part of the backup to the store's owner.
func openCopy(path, dir string) (store.Store, error) {
	files, err := storeFiles(path)
	if err := errors.Join(err, os.Mkdir(dir, 0o700)); err != nil {
		return nil, err
	}
	for _, from := range files {
		to := filepath.Join(dir, filepath.Base(from))
		if from == path {
			to = filepath.Join(dir, logstore.ExportName)
		}
		if err := fileowner.CopyFile(from, to); err != nil { // it syncs the copy, which an export may link
			return nil, err
		}
	}
	return openWritable(dir, storeAuto)
}
