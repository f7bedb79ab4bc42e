package container

import (
	"io/fs"
	"math"
	"os"
	"strconv"
	"strings"
)

// Mappable returns how much more memory the process may map under ulimit -v and ulimit -d, or math.MaxUint64 if no
// limit is known. Go's runtime reserves about a gigabyte of addresses at its start, so the limit itself says little.
func Mappable() uint64 { return mappableIn(os.DirFS("/")) }

func mappableIn(root fs.FS) uint64 {
	limits, _ := fs.ReadFile(root, "proc/self/limits") // other systems have no such files
	status, _ := fs.ReadFile(root, "proc/self/status")
	left := uint64(math.MaxUint64)
	for limitName, useName := range map[string]string{"Max address space": "VmSize:", "Max data size": "VmData:"} {
		if limit, ok := numberAfter(limits, limitName); ok {
			usedKiB, _ := numberAfter(status, useName)
			left = min(left, limit-min(limit, usedKiB<<10))
		}
	}
	return left
}

// numberAfter returns the number that follows a name at the start of a line.
func numberAfter(text []byte, name string) (n uint64, ok bool) {
	for line := range strings.Lines(string(text)) {
		rest, found := strings.CutPrefix(line, name)
		if words := strings.Fields(rest); found && len(words) > 0 {
			n, err := strconv.ParseUint(words[0], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}
