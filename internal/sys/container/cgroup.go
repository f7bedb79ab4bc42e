package container

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// noLimit stands for no limit. Version 1 shows that as a larger number, which depends on the size of a page.
const noLimit uint64 = 1 << 62

// cgroup is the place of the process in the hierarchy that has the memory controller.
type cgroup struct {
	path string
	v1   bool
}

// readLimit returns the lowest memory limit of the process's cgroup and its parents.
// With an error, it returns the lowest that it could read.
func readLimit(root fs.FS) (uint64, error) {
	g, err := ownCgroup(root)
	if g.path == "" {
		return noLimit, err
	}
	mounts, err := fs.ReadFile(root, "proc/self/mountinfo")
	if err != nil {
		return noLimit, err
	}
	// A mount can hide another, or show fewer parents. So all are read.
	limit, reached := noLimit, false
	var unreached, unread error
	for line := range strings.Lines(string(mounts)) {
		top, dir, ok := g.inMount(line)
		if !ok {
			continue
		}
		if _, err := fs.Stat(root, dir); err != nil {
			unreached = err
			continue
		}
		n, err := g.lowestLimit(root, top, dir)
		limit, reached, unread = min(limit, n), true, errors.Join(unread, err)
	}
	switch {
	case reached:
		return limit, unread
	case unreached != nil:
		return noLimit, unreached
	}
	return noLimit, fmt.Errorf("no mount in /proc/self/mountinfo shows the cgroup %s", g.path)
}

// ownCgroup returns the zero value if no cgroup can limit the process's memory.
func ownCgroup(root fs.FS) (cgroup, error) {
	text, err := fs.ReadFile(root, "proc/self/cgroup")
	if errors.Is(err, fs.ErrNotExist) {
		return cgroup{}, nil
	} else if err != nil {
		return cgroup{}, err
	}
	var unified cgroup
	for line := range strings.Lines(string(text)) {
		// The fields are an ID, the controllers and a path, which may have colons too.
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		switch {
		case len(fields) < 3 || !path.IsAbs(fields[2]):
			return cgroup{}, fmt.Errorf("/proc/self/cgroup has the unknown line %q", line)
		case listsMemory(fields[1]): // version 2 then lacks the controller
			return cgroup{path: fields[2], v1: true}, nil
		case fields[0] == "0":
			unified.path = fields[2]
		}
	}
	return unified, nil
}

func listsMemory(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }

// inMount takes a line of mountinfo. If that mount shows g, it returns the mount point and the folder of g.
func (g cgroup) inMount(line string) (top, dir string, ok bool) {
	before, after, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " - ")
	mount, system := strings.Split(before, " "), strings.Split(after, " ")
	if len(mount) < 5 || len(system) < 3 {
		return "", "", false
	}
	kind, options := system[0], system[2]
	if g.v1 && (kind != "cgroup" || !listsMemory(options)) || !g.v1 && kind != "cgroup2" {
		return "", "", false
	}
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace
	shown, point := unescape(mount[3]), unescape(mount[4])
	below, ok := strings.CutPrefix(g.path+"/", strings.TrimSuffix(shown, "/")+"/")
	if !ok || strings.Contains("/"+below, "/../") { // a path outside the cgroup namespace has such a part
		return "", "", false
	}
	return path.Join(".", point), path.Join(".", point, below), true
}

// lowestLimit reads the limits in dir and in its parents up to top.
func (g cgroup) lowestLimit(root fs.FS, top, dir string) (limit uint64, err error) {
	limit = noLimit
	read := func(file, label string) {
		n, failed := readNumber(root, path.Join(dir, file), label)
		limit, err = min(limit, n), errors.Join(err, failed)
	}
	for ; ; dir = path.Dir(dir) {
		if g.v1 {
			read("memory.limit_in_bytes", "")
			read("memory.stat", "hierarchical_memory_limit ") // covers the parents that the mount does not show
		} else {
			read("memory.max", "")
			read("memory.high", "") // above it, the kernel slows the process down
		}
		if dir == top || dir == "." {
			return limit, err
		}
	}
}

// readNumber returns the limit in the first line of a file that begins with label.
func readNumber(root fs.FS, file, label string) (uint64, error) {
	text, err := fs.ReadFile(root, file)
	if errors.Is(err, fs.ErrNotExist) { // the root cgroup, or one without the controller
		return noLimit, nil
	} else if err != nil {
		return noLimit, err
	}
	_, rest, found := strings.Cut("\n"+string(text), "\n"+label)
	value, _, _ := strings.Cut(rest, "\n")
	if !found || value == "max" {
		return noLimit, nil
	}
	n, err := strconv.ParseUint(value, 10, 64)
	if err != nil {
		return noLimit, fmt.Errorf("/%s has %q instead of a number", file, value)
	}
	return min(n, noLimit), nil
}
