//go:build !linux

package rowcache

func adviseHuge([]byte) {}
