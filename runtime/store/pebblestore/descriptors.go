package pebblestore

import (
	"errors"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// descriptorPause is the time between two attempts to get a file descriptor.
const descriptorPause = 20 * time.Millisecond

// patientFS waits for a file descriptor where a write needs one. Pebble can't go on after it failed to create a log or a
// manifest, and a burst of clients can take all descriptors for a while. Reads fail instead of waiting.
type patientFS struct {
	vfs.FS
	log *logger
}

func (f patientFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.wait(func() (vfs.File, error) { return f.FS.Create(name, c) })
}

func (f patientFS) OpenDir(name string) (vfs.File, error) {
	return f.wait(func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

// ReuseForWrite renames and then opens, so a later attempt finds the file under its new name. That is replaced, since a reused
// log only saves the file system some work.
func (f patientFS) ReuseForWrite(from, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.ReuseForWrite(from, name, c)
	if isOutOfDescriptors(err) {
		return f.Create(name, c)
	}
	return file, err
}

func (f patientFS) wait(open func() (vfs.File, error)) (vfs.File, error) {
	for warned := false; ; warned = true {
		file, err := open()
		if !isOutOfDescriptors(err) || f.log.opening.Load() || f.log.closing.Load() {
			return file, err
		}
		if !warned {
			f.log.slog.Warn("out of file descriptors; writes wait for one", "component", Backend, "err", err)
		}
		time.Sleep(descriptorPause)
	}
}

// Unwrap returns the underlying file system.
func (f patientFS) Unwrap() vfs.FS { return f.FS }

func isOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
