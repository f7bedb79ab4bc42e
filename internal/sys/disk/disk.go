// Package disk locks files and reads the free space of a file system.
package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// ErrNoLocks means that the operating system has no lock that ends with the process.
var ErrNoLocks = fmt.Errorf("%w", errors.ErrUnsupported)

// Mode is a set of options for a lock. The zero value takes an exclusive lock, or fails at once.
type Mode uint8

const (
	// Shared admits other shared locks, and needs only read access to the file.
	Shared Mode = 1 << iota
	// Wait blocks until the lock is free.
	Wait
)

// StillNamed reports whether name in root refers to f. Check it after locking a file that others may remove: a lock on a
// removed file excludes nobody.
func StillNamed(root *os.Root, name string, f *os.File) (bool, error) {
	held, err := f.Stat()
	if err != nil {
		return false, err
	}
	there, err := root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && os.SameFile(held, there), err
}
