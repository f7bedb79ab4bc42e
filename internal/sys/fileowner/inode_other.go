//go:build !unix

package fileowner

import "io/fs"

// inodeOf takes every file for the user's own, since this system has no IDs of users.
func inodeOf(fs.FileInfo) inode { return inode{user: Self()} }

func checkAccess(string) error { return nil }
