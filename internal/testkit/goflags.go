package testkit

import (
	"os"
	"strings"
)

// GoFlags returns the variable GOFLAGS with more flags, for a go command that works on another module. It keeps the
// flags that this test was built with, so that the command finds its packages in the build cache.
func GoFlags(more string) string {
	return "GOFLAGS=" + strings.ReplaceAll(os.Getenv("GOFLAGS"), "-mod=readonly", "") + " " + more
}
