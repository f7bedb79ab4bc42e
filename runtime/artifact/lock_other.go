//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package artifact

import (
	"errors"
	"io/fs"
	"os"
	"time"
)

// orphanAge is the age at which a staging directory counts as abandoned on systems without flock.
const orphanAge = 24 * time.Hour

// renameFolder renames a directory. The target must be absent or an empty directory.
func renameFolder(from, to string) error {
	if err := os.Remove(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Rename(from, to)
}

// flock approximates a lock: without wait, it succeeds only if the file is older than orphanAge.
func flock(f *os.File, wait bool) (got bool, err error) {
	if wait {
		return true, nil
	}
	i, err := f.Stat()
	return err == nil && time.Since(i.ModTime()) > orphanAge, err
}
