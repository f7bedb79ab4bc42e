// Package fileowner deals with data that belongs to another user than the one who runs the process.
package fileowner

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
)

// User is the ID of a user.
type User int

// Root is the user who may open all files.
const Root User = 0

// Self returns the user who runs the process. It is -1 on a system without such IDs.
func Self() User { return User(os.Geteuid()) }

// String returns the ID, and the name if the system has one.
func (u User) String() string {
	if known, err := user.LookupId(strconv.Itoa(int(u))); err == nil {
		return fmt.Sprintf("user %d (%s)", u, known.Username)
	}
	return fmt.Sprintf("user %d", u)
}

// inode is what fs.FileInfo has only on some systems.
type inode struct {
	user  User
	group int
	links uint64
}

// Other returns the owner of path, if that exists and belongs to another user.
func Other(path string) (_ User, ok bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, false
	}
	u := inodeOf(info).user
	return u, u != Self()
}

// nearest returns an absolute path if this process can see it, and otherwise the closest folder above it that it can.
func nearest(path string) (string, fs.FileInfo, error) {
	for {
		info, err := os.Stat(path)
		if err == nil || path == filepath.Dir(path) {
			return path, info, err
		}
		path = filepath.Dir(path)
	}
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// within reports whether path is dir or is below it. It follows no links.
func within(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}
