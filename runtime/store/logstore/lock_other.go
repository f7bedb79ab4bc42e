//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package logstore

import (
	"errors"
	"fmt"
	"io"
)

// lockFile always fails. Without a lock that is released on process exit, two writers could share a
// log. These systems may also forbid renaming over an open file, which compaction does.
func lockFile(name string, _ bool) (io.Closer, error) {
	return nil, fmt.Errorf("lock %s: %w; set Options.FS to a file system that implements Lock", name, errors.ErrUnsupported)
}
