package pebblestore

import (
	"errors"
	"os"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// walCategory is the category with which Pebble creates its write-ahead logs.
const walCategory = "pebble-wal"

// walFS keeps errors of the write-ahead log from Pebble and poisons the store instead. If Pebble meets one while it
// switches to a new log, it unlocks a mutex twice, which ends the process and can't be recovered.
//
// After an error nothing more is written to that log and no later log is created, so the files are as after a crash.
type walFS struct {
	vfs.FS
	log     *logger
	erasing *atomic.Int32 // the number of passes that run
}

func (f walFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(c, func() (vfs.File, error) { return f.FS.Create(name, c) })
}

func (f walFS) ReuseForWrite(from, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(c, func() (vfs.File, error) { return f.reuse(from, name, c) })
}

// reuse creates an empty log instead if a pass runs, or has removed the old one.
func (f walFS) reuse(from, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.erasing.Load() > 0 {
		_ = f.FS.Remove(from) // the pass tries again, and reports a failure
		return f.FS.Create(name, c)
	}
	file, err := f.FS.ReuseForWrite(from, name, c)
	if errors.Is(err, os.ErrNotExist) {
		return f.FS.Create(name, c)
	}
	return file, err
}

func (f walFS) open(c vfs.DiskWriteCategory, open func() (vfs.File, error)) (vfs.File, error) {
	if c != walCategory {
		return open()
	}
	err := f.log.fatalError()
	if err == nil {
		var file vfs.File
		if file, err = open(); err == nil {
			return &walFile{File: file, log: f.log}, nil
		}
	}
	if f.log.opening.Load() { // Open returns the error
		return nil, err
	}
	f.log.poison(poisonError("create the write-ahead log: %v", err))
	// Neither returning nor unwinding is safe. This is a goroutine of logger.guard, whose caller gets the error, and it
	// holds no lock that reads need.
	select {}
}

// Unwrap returns the underlying file system.
func (f walFS) Unwrap() vfs.FS { return f.FS }

// walFile reports success to Pebble whatever happens. The store checks for poison before it reports success itself.
type walFile struct {
	vfs.File
	log    *logger
	failed atomic.Bool
}

func (f *walFile) check(err error) {
	if err != nil {
		f.log.poisonGently(poisonError("write-ahead log: %v", err))
		f.failed.Store(true)
	}
}

func (f *walFile) Write(b []byte) (int, error) {
	if !f.failed.Load() {
		_, err := f.File.Write(b)
		f.check(err)
	}
	return len(b), nil
}

func (f *walFile) Sync() error     { f.check(f.File.Sync()); return nil }
func (f *walFile) SyncData() error { f.check(f.File.SyncData()); return nil }
func (f *walFile) Close() error    { f.check(f.File.Close()); return nil }
