//go:build darwin || dragonfly || freebsd || linux

package disk

import "syscall"

// Space returns the bytes available to the user on path's file system, and its size. Both are 0 if they are unknown.
func Space(path string) (free, total uint64) {
	var s syscall.Statfs_t
	if syscall.Statfs(path, &s) != nil {
		return 0, 0
	}
	return uint64(max(int64(s.Bavail), 0)) * uint64(s.Bsize), uint64(s.Blocks) * uint64(s.Bsize)
}
