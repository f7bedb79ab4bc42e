//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package dir

import (
	"os"

	"github.com/typedfold/fold/runtime/artifact/objects"
)

const nonblock = 0

// flock always fails: an atomic swap needs a lock that is released on process exit.
func flock(*os.File) (got bool, err error) { return false, objects.ErrUnsupported }
