package unixsock

import (
	"fmt"
	"os"
)

// oPath is O_PATH, which package syscall lacks on some architectures.
const oPath = 0x200000

// alias names the file through /proc, which works on a read-only root too.
func alias(path string) (string, func(), error) {
	f, err := os.OpenFile(path, oPath, 0)
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d", f.Fd()), func() { _ = f.Close() }, nil
}
