package owner

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Root may run a node in the store of another user, as when a host checks its configuration. That process may be
// killed, and the user's own may start meanwhile. So each file changes its owner as soon as it is created.
//
// A store's owner is that of its lock file, since the directory itself may be a mount point of root's.

// storeLock is Pebble's lock file, which a store keeps for good.
const storeLock = "LOCK"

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

// Creating is Inherit for a store's directory, the folders above it, and its lock files. Where there is no store yet,
// they go to the owner of their folder. Call it before path is created, and its result afterwards. A path that exists
// keeps its owner.
func Creating(path string) (created func()) {
	if Self() != Root || !isMissing(path) {
		return func() {}
	}

	path = absolute(path)
	return func() {
		if dir, ok := storeOf(path); ok {
			giveLike(dir, storeLock, path)
		} else {
			giveLike(filepath.Dir(path), ".", path)
		}
	}
}

// WriteFile is os.WriteFile with mode 0600, and Inherit.
func WriteFile(path string, data []byte) error {
	defer Inherit(path) // a write that fails may leave the file
	return os.WriteFile(path, data, 0o600)
}

// Mkdir is os.Mkdir with mode 0700, and Inherit.
func Mkdir(path string) error {
	err := os.Mkdir(path, 0o700)
	if err == nil {
		Inherit(path)
	}
	return err
}

// MkdirAll is os.MkdirAll with mode 0700, and Inherit for each new folder.
func MkdirAll(path string) error {
	if Self() != Root || !isMissing(path) {
		return os.MkdirAll(path, 0o700)
	}

	if parent := filepath.Dir(path); parent != path {
		if err := MkdirAll(parent); err != nil {
			return err
		}
	}

	defer Inherit(path)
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

		if lock := filepath.Join(dir, storeLock); lock != path && !isMissing(lock) {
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

	// A socket can't be opened, and closing Pebble's lock file would release this process's lock on it.
	heir := &Heir{User: inodeOf(like).user, group: inodeOf(like).group}
	isLock := filepath.Base(name) == storeLock && info.Mode().IsRegular() && inodeOf(info).links == 1
	if isLock || info.Mode().Type() == fs.ModeSocket {
		err = root.Lchown(name, int(heir.User), heir.group)
	} else {
		err = heir.give(root, name, false)
	}

	// In a container, root may have CAP_CHOWN without CAP_DAC_OVERRIDE.
	if err == nil && errors.Is(checkAccess(path), fs.ErrPermission) {
		_ = root.Lchown(name, int(Root), inodeOf(info).group)
	}
}
