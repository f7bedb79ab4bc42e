package fileowner

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/shell"
)

// Heir is the user in whose folder root writes data. That user could not open the data if root kept it.
type Heir struct {
	User  User
	group int
	dir   string // the path given to HeirOf, or the closest folder above it that existed
}

// HeirOf returns the owner of path, or of the closest folder above it if it is missing. Call it before writing there.
// It returns nil unless this process is root's and that owner is another user.
func HeirOf(path string) *Heir {
	if Self() != Root {
		return nil
	}
	dir, info, err := nearest(absolute(path))
	if err != nil || inodeOf(info).user == Root {
		return nil
	}
	return &Heir{User: inodeOf(info).user, group: inodeOf(info).group, dir: dir}
}

// Give hands over what root owns at and below path, and the new folders that lead to it. path is that of HeirOf, or is
// below it. Links are left alone, since they may lead to other files of root.
func (h *Heir) Give(path string) error {
	path = absolute(path)
	if err := h.giveTree(path); err != nil {
		return fmt.Errorf("give %s to %v: %w; if that user needs it, run `chown -R %d %s`",
			path, h.User, err, h.User, shell.Words(path))
	}
	return nil
}

// GiveNew hands over one file or folder that was just created in dir. It does nothing if h is nil, or if the system
// refuses: root can still use the file, and a denial then tells the heir what to do.
func (h *Heir) GiveNew(dir *os.Root, name string) {
	if h != nil {
		_ = h.give(dir, name, false)
	}
}

func (h *Heir) giveTree(path string) error {
	base := h.dir
	if path == base { // it was replaced, and may be a link by now
		base = filepath.Dir(base)
	}
	name, err := filepath.Rel(base, path)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(base)
	if err != nil {
		return err
	}
	defer root.Close()
	if base == h.dir {
		if now, err := root.Stat("."); err != nil || inodeOf(now).user != h.User {
			return cmp.Or(err, fmt.Errorf("%s has another owner by now", base))
		}
	}
	err = h.give(root, name, true)
	for name = filepath.Dir(name); err == nil && name != "."; name = filepath.Dir(name) {
		err = h.give(root, name, false)
	}
	return err
}

// give hands over a file or a folder. With contents, what is in a folder goes first.
func (h *Heir) give(root *os.Root, name string, contents bool) error {
	named, err := root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !named.IsDir() && (!named.Mode().IsRegular() || inodeOf(named).links > 1) {
		return err
	}
	f, err := root.OpenFile(name, os.O_RDONLY|disk.NonBlock, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if opened, err := f.Stat(); err != nil || !os.SameFile(named, opened) {
		return err
	}
	if contents && named.IsDir() {
		children, err := f.Readdirnames(0)
		if err != nil {
			return err
		}
		for _, child := range children {
			if err := h.give(root, filepath.Join(name, child), true); err != nil {
				return err
			}
		}
	}
	if inodeOf(named).user != Root {
		return nil
	}
	return f.Chown(int(h.User), h.group)
}
