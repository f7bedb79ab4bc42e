package pebblestore

import (
	"errors"
	"io"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

const (
	dirMode  = 0o700
	fileMode = 0o600
)

// privateFS creates files and directories that only their owner can read. Pebble has no option for their modes.
// If root creates them, that owner is the store's.
type privateFS struct{ vfs.FS }

func (f privateFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".log") && vfs.Root(f.FS) == vfs.Default && fileowner.Inherits(name) {
		return f.createRenamed(name, c)
	}

	file, err := f.FS.Create(name, c)
	if err == nil && vfs.Root(f.FS) == vfs.Default {
		_ = os.Chmod(name, fileMode) // some file systems have no modes
		fileowner.Inherit(name)
	}
	return file, err
}

// createRenamed gives a file its owner before its name. Pebble reads each write-ahead log at a start, so one that a
// killed process has left to root would keep the store's owner from opening it.
func (f privateFS) createRenamed(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	temp := f.PathJoin(f.PathDir(name), ".new-wal")
	file, err := f.Create(temp, c)
	if err != nil {
		return nil, err
	}

	if err := f.Rename(temp, name); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// MkdirAll leaves an existing folder to its owner. Pebble calls it at each open.
func (f privateFS) MkdirAll(dir string, _ os.FileMode) error {
	if vfs.Root(f.FS) == vfs.Default {
		fileowner.PrepareFolder(dir)
	}
	return f.FS.MkdirAll(dir, dirMode)
}

// Unwrap returns the underlying file system.
func (f privateFS) Unwrap() vfs.FS { return f.FS }

// markDir implements layout.MarkDir.
type markDir struct {
	fs   vfs.FS
	path string
}

func (d markDir) Set(name string, present bool) error {
	path := d.fs.PathJoin(d.path, name)
	if !present {
		return d.fs.Remove(path)
	}
	file, err := d.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return file.Close()
}

func (d markDir) Has(name string) bool {
	_, err := d.fs.Stat(d.fs.PathJoin(d.path, name))
	return err == nil
}

// readOnlyFS fails every modifying operation, so that no code path in Pebble can change a file.
type readOnlyFS struct{ vfs.FS }

func (readOnlyFS) Create(string, vfs.DiskWriteCategory) (vfs.File, error) {
	return nil, store.ErrReadOnly
}

func (readOnlyFS) OpenReadWrite(string, vfs.DiskWriteCategory, ...vfs.OpenOption) (vfs.File, error) {
	return nil, store.ErrReadOnly
}

func (readOnlyFS) ReuseForWrite(string, string, vfs.DiskWriteCategory) (vfs.File, error) {
	return nil, store.ErrReadOnly
}

func (readOnlyFS) Link(string, string) error          { return store.ErrReadOnly }
func (readOnlyFS) Remove(string) error                { return store.ErrReadOnly }
func (readOnlyFS) RemoveAll(string) error             { return store.ErrReadOnly }
func (readOnlyFS) Rename(string, string) error        { return store.ErrReadOnly }
func (readOnlyFS) MkdirAll(string, os.FileMode) error { return store.ErrReadOnly }

// Lock acquires the lock unless its file is missing, since a writer would have created it.
func (f readOnlyFS) Lock(name string) (io.Closer, error) {
	if _, err := f.Stat(name); errors.Is(err, os.ErrNotExist) {
		return nopCloser{}, nil
	}
	// Pebble's lock comes first because it also detects a writer in this process. It needs write access to the file.
	lock, err := f.FS.Lock(name)
	var open *os.PathError
	if errors.As(err, &open) && vfs.Root(f.FS) == vfs.Default {
		return lockShared(name)
	}
	return lock, err
}

// Unwrap returns the underlying file system.
func (f readOnlyFS) Unwrap() vfs.FS { return f.FS }

type nopCloser struct{}

func (nopCloser) Close() error { return nil }
