//go:build !(darwin || dragonfly || freebsd || linux)

package fold

// diskSpace is not supported on this system.
func diskSpace(string) (free, total uint64) { return 0, 0 }
