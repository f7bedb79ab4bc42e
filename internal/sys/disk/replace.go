package disk

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
)

// Sync says what a replaced file holds after a power cut.
type Sync uint8

const (
	// SyncNothing may leave a damaged file.
	SyncNothing Sync = iota
	// SyncContent leaves the old content or the new.
	SyncContent
	// SyncAll leaves the new content. On Windows, which can't sync a folder, it is SyncContent.
	SyncAll
)

// Replace atomically replaces the file at path. It writes data to temp, which is an empty file in the same folder with
// the wanted owner and mode, and renames that. It always closes temp, and removes it after a failure.
func Replace(path string, temp *os.File, data []byte, sync Sync) error {
	_, err := temp.Write(data)
	if err == nil && sync != SyncNothing {
		err = temp.Sync()
	}
	if err = errors.Join(err, temp.Close()); err == nil {
		err = os.Rename(temp.Name(), path)
	}
	if err != nil {
		_ = os.Remove(temp.Name()) // it may hold the last free space
		return err
	}
	if sync != SyncAll || runtime.GOOS == "windows" {
		return nil
	}

	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
