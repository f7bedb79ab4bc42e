// Package buildinfo reads the versions that the Go toolchain has recorded in the program.
package buildinfo

import (
	"cmp"
	"runtime/debug"
)

const module = "github.com/typedfold/fold"

// Versions returns the version of the main module and that of this library. Either may be "(devel)".
func Versions() (program, library string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		program = info.Main.Version
		for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
			if m.Path == module {
				library = m.Version
			}
		}
	}
	return cmp.Or(program, "(devel)"), cmp.Or(library, "(devel)")
}
