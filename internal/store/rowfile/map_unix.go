//go:build linux || darwin || freebsd

package rowfile

import (
	"math"

	"golang.org/x/sys/unix"
)

// mapFile maps n bytes of a file for reading, which may be more than it has yet. It returns nil if the system refuses.
func mapFile(fd uintptr, n int64, readAhead bool) []byte {
	if n > math.MaxInt {
		return nil
	}
	mem, err := unix.Mmap(int(fd), 0, int(n), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil
	}
	if !readAhead {
		_ = unix.Madvise(mem, unix.MADV_RANDOM) // only a hint
	}
	return mem
}

func unmap(mem []byte) {
	if mem != nil {
		_ = unix.Munmap(mem) // fails only for what is not mapped
	}
}
