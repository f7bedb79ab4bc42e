//go:build unix

package fileowner

import (
	"io/fs"
	"syscall"
)

// inodeOf takes a result of package os.
func inodeOf(info fs.FileInfo) inode {
	s := info.Sys().(*syscall.Stat_t)
	return inode{user: User(s.Uid), group: int(s.Gid), links: uint64(s.Nlink)}
}

// checkAccess returns an error unless this process may read and write path.
func checkAccess(path string) error {
	const readAndWrite = 0o6
	return syscall.Access(path, readAndWrite)
}
