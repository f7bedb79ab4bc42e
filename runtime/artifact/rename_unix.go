//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package artifact

import (
	"os"
	"syscall"
)

// renameFolder renames a directory. The target must be absent or an empty directory.
func renameFolder(from, to string) error {
	if err := syscall.Rename(from, to); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}
