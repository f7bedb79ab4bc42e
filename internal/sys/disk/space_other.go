//go:build !(darwin || dragonfly || freebsd || linux)

package disk

// Space returns zeros: the sizes are unknown on this system.
func Space(string) (free, total uint64) { return 0, 0 }
