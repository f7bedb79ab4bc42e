package rowtext

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// source is where a Reader finds files and folders. Its methods follow links.
type source interface {
	open(name string) (fs.File, error)
	stat(name string) (fs.FileInfo, error)
	readDir(name string) ([]fs.DirEntry, error)
	join(folder, name string) string
	// identify returns the same text for all names of one file or folder.
	identify(name string) string
}

// system takes any path of the operating system, unlike os.DirFS.
type system struct{}

func (system) open(name string) (fs.File, error)          { return os.Open(name) }
func (system) stat(name string) (fs.FileInfo, error)      { return os.Stat(name) }
func (system) readDir(name string) ([]fs.DirEntry, error) { return os.ReadDir(name) }
func (system) join(folder, name string) string            { return filepath.Join(folder, name) }

// identify returns the absolute path without links, as far as there is one. A pipe has none.
func (system) identify(name string) string {
	if abs, err := filepath.Abs(name); err == nil {
		name = abs
	}
	if target, err := filepath.EvalSymlinks(name); err == nil {
		name = target
	}
	return name
}

// fileSystem is the source of an fs.FS.
type fileSystem struct {
	fs fs.FS
	// onDisk has the files of the operating system that identify has seen.
	onDisk map[fileStamp][]namedFile
}

// fileStamp narrows the search for a file, since os.SameFile can only compare two.
type fileStamp struct {
	size, modified int64
	inode          uint64
}

type namedFile struct {
	name string
	info fs.FileInfo
}

func (s *fileSystem) open(name string) (fs.File, error)          { return s.fs.Open(name) }
func (s *fileSystem) stat(name string) (fs.FileInfo, error)      { return fs.Stat(s.fs, name) }
func (s *fileSystem) readDir(name string) ([]fs.DirEntry, error) { return fs.ReadDir(s.fs, name) }
func (s *fileSystem) join(folder, name string) string            { return path.Join(folder, name) }

// identify returns the first name under which it has seen a file on disk, since the links of an os.DirFS may lead out
// of it and back in. In any other file system, it resolves the links.
func (s *fileSystem) identify(name string) string {
	info, err := s.stat(name)
	isOnDisk := err == nil && os.SameFile(info, info) // SameFile knows only the results of package os
	if !isOnDisk {
		return s.withoutLinks(name)
	}

	stamp := fileStamp{info.Size(), info.ModTime().UnixNano(), inodeOf(info)}
	for _, seen := range s.onDisk[stamp] {
		if os.SameFile(info, seen.info) {
			return seen.name
		}
	}
	s.onDisk[stamp] = append(s.onDisk[stamp], namedFile{name, info})
	return name
}

// maxLinks limits the links that are followed in one path.
const maxLinks = 255

// withoutLinks resolves the links in a name. It returns the name itself if they lead out of the file system.
func (s *fileSystem) withoutLinks(name string) string {
	resolved, rest := ".", name
	for links := 0; rest != ""; {
		var step string
		step, rest, _ = strings.Cut(rest, "/")
		next := path.Join(resolved, step)
		target, err := fs.ReadLink(s.fs, next)
		switch {
		case !fs.ValidPath(next), path.IsAbs(target), links == maxLinks:
			return name
		case err != nil: // it is no link
			resolved = next
		default:
			rest = target + "/" + rest
			links++
		}
	}
	return resolved
}
