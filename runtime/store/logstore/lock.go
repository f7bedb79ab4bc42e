package logstore

import (
	"fmt"
	"io"
	"os"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/runtime/store"
)

// lockFile takes a lock that ends with the process. A shared one needs only read access to the file. On a system without
// such locks it fails, since two writers could share a log.
func lockFile(name string, shared bool) (io.Closer, error) {
	flag, mode := os.O_RDWR|os.O_CREATE, disk.Mode(0)
	if shared {
		flag, mode = os.O_RDONLY, disk.Shared
	}
	f, err := os.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, err
	}
	switch got, lockErr := disk.Lock(f, mode); {
	case got:
		return disk.Locked{File: f}, nil
	case lockErr == nil:
		err = fmt.Errorf("%w: %s", store.ErrLocked, name)
	case lockErr == disk.ErrNoLocks:
		err = fmt.Errorf("lock %s: %w; set Options.FS to a file system that implements Lock", name, lockErr)
	default:
		err = lockErr
	}
	_ = f.Close()
	return nil, err
}
