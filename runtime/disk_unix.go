//go:build darwin || dragonfly || freebsd || linux

package fold

import "syscall"

// diskSpace returns the available and total bytes of path's file system, or zeros if they are unknown.
func diskSpace(path string) (free, total uint64) {
	var s syscall.Statfs_t
	if syscall.Statfs(path, &s) != nil {
		return 0, 0
	}
	return uint64(max(int64(s.Bavail), 0)) * uint64(s.Bsize), uint64(s.Blocks) * uint64(s.Bsize)
}
