package pebblestore

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	dirMode  = 0o700
	fileMode = 0o600
)

// privateFS creates files and directories that only their owner can read. Pebble has no option for their modes.
type privateFS struct{ vfs.FS }

func (f privateFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err == nil && vfs.Root(f.FS) == vfs.Default {
		_ = os.Chmod(name, fileMode) // some file systems have no modes
	}
	return file, err
}

func (f privateFS) MkdirAll(dir string, _ os.FileMode) error { return f.FS.MkdirAll(dir, dirMode) }

// Unwrap returns the underlying file system.
func (f privateFS) Unwrap() vfs.FS { return f.FS }
