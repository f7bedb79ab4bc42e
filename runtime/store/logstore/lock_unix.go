//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package logstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/typedfold/fold/runtime/store"
)

// lockFile takes a flock, which ends with the process. A shared one needs only read access to the file.
func lockFile(name string, shared bool) (io.Closer, error) {
	flag, how := os.O_RDWR|os.O_CREATE, syscall.LOCK_EX
	if shared {
		flag, how = os.O_RDONLY, syscall.LOCK_SH
	}
	f, err := os.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, err
	}
	for {
		err = syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
		if err != syscall.EINTR {
			break
		}
	}
	if err == nil {
		return f, nil
	}
	_ = f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("%w: %s", store.ErrLocked, name)
	}
	return nil, fmt.Errorf("lock %s: %w", name, err)
}
