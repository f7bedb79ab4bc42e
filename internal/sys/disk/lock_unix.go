//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package disk

import (
	"fmt"
	"os"
	"syscall"
)

// NonBlock is the flag with which opening a named pipe does not wait for its other end.
const NonBlock = syscall.O_NONBLOCK

// Lock locks f until it is closed or the process exits. It returns false if the lock is held through another open file,
// even one of this process. On a system without flock it returns ErrNoLocks.
// If another caller may want the lock at once, close f through [Locked].
func Lock(f *os.File, mode Mode) (got bool, err error) {
	how := syscall.LOCK_EX
	if mode&Shared != 0 {
		how = syscall.LOCK_SH
	}
	if mode&Wait == 0 {
		how |= syscall.LOCK_NB
	}
	for {
		switch err := syscall.Flock(int(f.Fd()), how); err {
		case nil:
			return true, nil
		case syscall.EINTR:
		case syscall.EWOULDBLOCK:
			return false, nil
		default:
			return false, fmt.Errorf("lock %s: %w", f.Name(), err)
		}
	}
}

func unlock(f *os.File) { _ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) } // if it fails, closing f ends the lock
