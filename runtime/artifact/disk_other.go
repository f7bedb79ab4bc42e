//go:build !(darwin || dragonfly || freebsd || linux)

package artifact

// diskFree is not supported on this system.
func diskFree(string) (free uint64, ok bool) { return 0, false }
