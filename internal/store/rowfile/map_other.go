//go:build !(linux || darwin || freebsd)

package rowfile

// mapFile maps nothing: these systems have no mmap, or don't promise that a mapping shows later writes.
func mapFile(uintptr, int64) []byte { return nil }

func pagesInMemory([]byte) uint32 { return 0 }

func prefetch([]byte) {}

func unmap([]byte) {}
