//go:build unix

package pebblestore

import (
	"errors"
	"io"
	"os"
	"syscall"
)

// lockShared takes a read lock, which conflicts with the write lock that Pebble takes in another process.
func lockShared(name string) (io.Closer, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_RDLCK}); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
