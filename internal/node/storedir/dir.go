package storedir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/rowfile"
	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

// Dir is the directory of a pebblestore.
type Dir struct {
	fs   vfs.FS
	path string
}

// NewDir returns the directory at path. A nil fsys is the operating system's.
func NewDir(fsys vfs.FS, path string) Dir {
	d := Dir{cmp.Or(fsys, vfs.Default), path}
	if abs, err := disk.AbsDir(path); err == nil && d.onDisk() {
		d.path = abs
	}
	return d
}

// Aside returns the path of the last store that was set aside.
func (d Dir) Aside() string { return d.join(layout.AsideFolder) }

// Damage returns the damage that an earlier process has found, or that opening the store would make worse, or nil.
func (d Dir) Damage() error {
	if text, err := d.read(layout.DamageFile); err == nil {
		detail := strings.TrimPrefix(strings.TrimSpace(string(text)), store.ErrCorrupt.Error()+": ")
		const earlier = "found in an earlier run: "
		return fmt.Errorf("%w: %s%s", store.ErrCorrupt, earlier, strings.TrimPrefix(detail, earlier))
	}
	o, _ := d.readOrigin()
	if o.Stage == stageMoving {
		return fmt.Errorf("%w: an earlier run began to set it aside", store.ErrCorrupt)
	}
	return d.lostTables(o)
}

// Opens reports whether a damaged store still has its cursor, and can be opened without losing more.
func (d Dir) Opens() bool {
	o, _ := d.readOrigin()
	if d.lostTables(o) != nil {
		return false
	}
	s, err := d.openReadOnly()
	if err != nil {
		return false
	}
	defer func() { _ = s.Close() }()
	return !s.Cursor().IsNone()
}

// ClearIfSound reports whether the whole store can be read and passes check. If so, it removes the mark of an earlier process.
func (d Dir) ClearIfSound(ctx context.Context, check func(context.Context, store.Getter) error) bool {
	s, err := d.openReadOnly()
	if err != nil {
		return false
	}
	defer func() { _ = s.Close() }()
	return layout.Scan(ctx, s) == nil && check(ctx, s) == nil && d.fs.RemoveAll(d.join(layout.DamageFile)) == nil
}

// SetAside moves the store's files to Aside, in place of an earlier store. It returns a *Refusal and changes nothing if the
// store may be the only copy of its rows. After a crash or another error, Damage is not nil if any file was moved.
func (d Dir) SetAside(ctx context.Context, from Log) (err error) {
	lock, err := d.lock()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	next, _ := d.readOrigin()
	names, err := d.fs.List(d.path)
	if err != nil {
		return err
	}
	// With a marker, the move has not begun, or an earlier release has made a store here since.
	if next.Stage != stageMoving || slices.ContainsFunc(names, layout.Marker.Includes) {
		o, known := d.findOrigin(ctx)
		if next, err = from.check(ctx, o, known); err != nil {
			return err
		}
		if err := d.makeRoom(); err != nil {
			return err
		}
		next.Stage = stageMoving
		if err := d.writeOrigin(next); err != nil {
			return err
		}
	}
	for _, files := range []layout.Handling{layout.Marker, layout.SetAside} {
		if err := d.move(files); err != nil {
			return err
		}
	}
	next.Stage = stageMoved
	return d.writeOrigin(next)
}

// lock takes the store's lock under the name that pebblestore uses, since Pebble finds this process's own locks by name.
func (d Dir) lock() (_ io.Closer, err error) {
	path := d.path
	if d.onDisk() {
		if path, err = disk.RealPath(path); err != nil {
			return nil, err
		}
		fileowner.PrepareLock(filepath.Join(path, "LOCK"))
	}
	lock, err := pebble.LockDirectory(path, d.fs)
	if err != nil && !errors.As(err, new(*fs.PathError)) {
		err = fmt.Errorf("%w: %w", store.ErrLocked, err)
	}
	return lock, err
}

// makeRoom removes the earlier damaged store, and the row file, which only repeats the rows.
func (d Dir) makeRoom() error {
	rowfile.Remove(d.fs, d.path)
	if err := d.fs.RemoveAll(d.Aside()); err != nil {
		return err
	}
	return d.sync(d.path)
}

func (d Dir) move(files layout.Handling) error {
	if err := errors.Join(d.makeAside(), d.sync(d.path)); err != nil {
		return err
	}
	names, err := d.fs.List(d.path)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !files.Includes(name) {
			continue
		}
		if err := d.fs.Rename(d.join(name), d.fs.PathJoin(d.Aside(), name)); err != nil {
			return err
		}
	}
	return errors.Join(d.sync(d.Aside()), d.sync(d.path))
}

func (d Dir) makeAside() error {
	if d.onDisk() {
		return fileowner.MkdirAll(d.Aside())
	}
	return d.fs.MkdirAll(d.Aside(), 0o700)
}

func (d Dir) join(name string) string { return d.fs.PathJoin(d.path, name) }

func (d Dir) onDisk() bool { return vfs.Root(d.fs) == vfs.Default }

// makePrivate lets only the store's owner read a new file.
func (d Dir) makePrivate(path string) {
	if d.onDisk() {
		_ = os.Chmod(path, 0o600) // some file systems have no modes
		fileowner.Inherit(path)
	}
}

// read returns the first 4 KiB of a file.
func (d Dir) read(name string) ([]byte, error) {
	f, err := d.fs.Open(d.join(name))
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(f, 4<<10))
	return text, errors.Join(err, f.Close())
}

func (d Dir) sync(dir string) error {
	f, err := d.fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
