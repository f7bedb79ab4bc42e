//go:build unix

package rowtext

import (
	"io/fs"
	"syscall"
)

// inodeOf returns the number that a file has on its device, or 0 if that is unknown.
func inodeOf(info fs.FileInfo) uint64 {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Ino
	}
	return 0
}
