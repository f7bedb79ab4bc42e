package disk

import (
	"os"
	"path/filepath"
)

// RealPath resolves the symbolic links in the path of an existing file or directory.
//
// Unlike filepath.EvalSymlinks, it never returns the path of another file. The link /proc/PID/root reads as "/", but leads
// into that process's container. In such a path, only a link to the file itself is resolved.
func RealPath(path string) (string, error) {
	want, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		if got, err := os.Stat(resolved); err == nil && os.SameFile(got, want) {
			return resolved, nil
		}
	}
	if want.IsDir() {
		return path, nil
	}
	return FollowLinks(path), nil
}

// FollowLinks resolves symbolic links in the last element of path. The target need not exist.
func FollowLinks(path string) string {
	for range 40 { // as many as the kernel follows
		to, err := os.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(to) {
			to = filepath.Join(filepath.Dir(path), to)
		}
		path = to
	}
	return path
}
