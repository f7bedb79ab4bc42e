package store

import (
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/sys/disk"
)

// SidePath returns the path of a file that belongs to a store without being part of it: in the store's directory, or beside a
// store that is one file. It is the same for every path that opens the store.
func SidePath(storePath, name string) string {
	if file, err := disk.RealPath(filepath.Join(storePath, "fold.snap")); err == nil { // a logstore's directory
		storePath = file
	}
	if info, err := os.Stat(storePath); err == nil && info.IsDir() {
		return filepath.Join(storePath, name)
	}
	if file, err := disk.RealPath(storePath); err == nil {
		storePath = file
	}
	return storePath + "." + name
}
