package fileowner

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/sys/disk"
)

// Root may run a node in the store of another user, as when a host checks its configuration. That process may be
// killed, and the user's own may start meanwhile. So each file changes its owner as soon as it is created.
//
// A store's owner is that of its lock file, since the directory itself may be a mount point of root's.

const (
	// storeLock is Pebble's lock file, which a store keeps for good.
	storeLock = "LOCK"
	// Other databases have such a file too. A node's store also has one of these, which package layout describes.
	originFile, overlapLock = "origin", "overlap.lock"
)

// Inherit gives a file or a folder that root has just created in a store to the store's owner. It does nothing for
// another user, outside a store, or if the system refuses. It leaves links alone, and follows none out of the store.
func Inherit(path string) {
	if Self() != Root {
		return
	}

	path = absolute(path)
	if dir, ok := storeOf(path); ok {
		giveLike(dir, storeLock, path)
	}
}

// PrepareFolder creates a missing folder in a store for the store's owner, if the process runs as root. The caller then
// creates it as usual, which reports any error.
func PrepareFolder(path string) { prepare(path, true) }

// PrepareLock creates a missing lock file in the way that PrepareFolder creates a folder.
func PrepareLock(path string) { prepare(path, false) }

// PrepareStore creates the directory and the lock files of a store for the owner of dir, or of the closest folder above
// it that exists. It does so only if the process runs as root, dir has no store yet, and that owner is another user,
// whom it returns.
func PrepareStore(dir string) (_ User, ok bool) {
	dir = absolute(dir)
	if Self() != Root || !isMissing(filepath.Join(dir, storeLock)) {
		return 0, false
	}

	var prepareFolders func(path string)
	prepareFolders = func(path string) {
		if parent := filepath.Dir(path); parent != path && isMissing(path) {
			prepareFolders(parent)
			createLike(parent, ".", path, true)
		}
	}
	prepareFolders(dir)

	createLike(dir, ".", filepath.Join(dir, overlapLock), false)
	createLike(dir, ".", filepath.Join(dir, storeLock), false)

	return OfStore(dir)
}

// Inherits reports whether Inherit would give path away.
func Inherits(path string) bool {
	if Self() != Root {
		return false
	}

	dir, ok := storeOf(absolute(path))
	if ok {
		_, ok = OfStore(dir)
	}
	return ok
}

func prepare(path string, isFolder bool) {
	if Self() != Root || !isMissing(path) {
		return
	}

	path = absolute(path)
	if dir, ok := storeOf(path); ok {
		createLike(dir, storeLock, path, isFolder)
	}
}

// createLike creates path, which is below dir, for the owner of the entry model of dir, if that is another user. It
// uses another name first, so that a kill leaves nothing of root's in the way.
func createLike(dir, model, path string, isFolder bool) {
	if _, other := Other(filepath.Join(dir, model)); !other {
		return
	}

	temp, err := createTemp(filepath.Dir(path), isFolder)
	if err != nil {
		return
	}
	defer os.Remove(temp)

	giveLike(dir, model, temp)
	if isFolder {
		_ = os.Rename(temp, path)
	} else {
		_ = os.Link(temp, path) // a rename could replace a lock that is held
	}
}

func createTemp(dir string, isFolder bool) (string, error) {
	const pattern = ".new-*"
	if isFolder {
		return os.MkdirTemp(dir, pattern)
	}

	f, err := os.CreateTemp(dir, pattern)
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// WriteFile writes a file with mode 0600. If root creates it in a store, it goes to the store's owner.
func WriteFile(path string, data []byte) error {
	if Inherits(path) {
		prepare(path, false)
	}
	return os.WriteFile(path, data, 0o600)
}

// ReplaceFile writes a file atomically. It writes the file temp first, which must be in the same folder.
func ReplaceFile(path, temp string, data []byte, sync disk.Sync) error {
	if Inherits(temp) {
		prepare(temp, false)
	}
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	Inherit(temp) // it may have been there, or the file system may have no hard links
	return disk.Replace(path, f, data, sync)
}

// CopyFile copies a file to a new one with mode 0600, and syncs that. If root creates it in a store, it goes to the
// store's owner.
func CopyFile(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()

	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	Inherit(to)

	_, err = io.Copy(target, source)
	return errors.Join(err, target.Sync(), target.Close())
}

// Mkdir creates a folder with mode 0700. If root creates it in a store, it goes to the store's owner.
func Mkdir(path string) error {
	err := os.Mkdir(path, 0o700)
	if err == nil {
		Inherit(path)
	}
	return err
}

// MkdirAll creates a folder and its missing parents, each as Mkdir does.
func MkdirAll(path string) error {
	if Self() != Root || !isMissing(path) {
		return os.MkdirAll(path, 0o700)
	}

	if parent := filepath.Dir(path); parent != path {
		if err := MkdirAll(parent); err != nil {
			return err
		}
	}

	if Inherits(path) {
		prepare(path, true)
	}
	return os.MkdirAll(path, 0o700)
}

// OfStore returns the owner of the store in dir, if there is one and it belongs to another user.
func OfStore(dir string) (_ User, ok bool) { return Other(filepath.Join(dir, storeLock)) }

// storeOf returns the closest store above an absolute path. The search ends at a folder of root's.
func storeOf(path string) (dir string, ok bool) {
	for dir = filepath.Dir(path); ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err != nil || info.Mode()&fs.ModeSticky != 0 { // anybody can put a lock file into /tmp
			return "", false
		}

		has := func(name string) bool { return !isMissing(filepath.Join(dir, name)) }
		belongsToNode := has(originFile) || has(overlapLock)
		if belongsToNode && has(storeLock) {
			return dir, true
		}
		if inodeOf(info).user == Root || dir == filepath.Dir(dir) {
			return "", false
		}
	}
}

// giveLike gives path, which is below dir, to the owner of the entry model of dir.
func giveLike(dir, model, path string) {
	name, err := filepath.Rel(dir, path)
	if err != nil {
		return
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer root.Close()

	like, err := root.Lstat(model)
	if err != nil || inodeOf(like).user == Root {
		return
	}
	info, err := root.Lstat(name)
	if err != nil || inodeOf(info).user != Root {
		return
	}

	heir := &Heir{User: inodeOf(like).user, group: inodeOf(like).group}
	if info.Mode().Type() == fs.ModeSocket { // which can't be opened
		err = root.Lchown(name, int(heir.User), heir.group)
	} else {
		err = heir.give(root, name, false)
	}

	// In a container, root may have CAP_CHOWN without CAP_DAC_OVERRIDE.
	if err == nil && errors.Is(checkAccess(path), fs.ErrPermission) {
		_ = root.Lchown(name, int(Root), inodeOf(info).group)
	}
}
