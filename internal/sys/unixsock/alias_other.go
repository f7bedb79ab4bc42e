//go:build !linux

package unixsock

import (
	"errors"
	"os"
	"path/filepath"
)

// alias names the file through a temporary symbolic link.
func alias(path string) (string, func(), error) {
	dir, err := os.MkdirTemp("", "sock")
	if err != nil {
		return "", nil, err
	}
	link := filepath.Join(dir, "l")
	if err := os.Symlink(path, link); err != nil {
		return "", nil, errors.Join(err, os.Remove(dir))
	}
	return link, func() { _ = os.RemoveAll(dir) }, nil
}
