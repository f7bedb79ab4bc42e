//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package disk

import "os"

// NonBlock has no effect on this system.
const NonBlock = 0

// Lock returns ErrNoLocks.
func Lock(*os.File, Mode) (got bool, err error) { return false, ErrNoLocks }

func unlock(*os.File) {}
