// Package buildinfo reads the versions that the Go toolchain has recorded in the program.
package buildinfo

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
)

// Module is the path of this library.
const Module = "github.com/typedfold/fold"

// Versions returns the version of the main module and that of this library. Either may be "(devel)".
func Versions() (program, library string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		program = info.Main.Version
		for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
			if m.Path == Module {
				library = m.Version
			}
		}
	}
	return cmp.Or(program, "(devel)"), cmp.Or(library, "(devel)")
}

// Of returns the versions of those of the modules that the program depends on.
func Of(modules ...string) (versions []string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if slices.Contains(modules, m.Path) {
				versions = append(versions, cmp.Or(m.Replace, m).Version)
			}
		}
	}
	return versions
}

// buildIDWithin is the part of an executable in which the linker puts its build ID.
const buildIDWithin = 32 << 10

// Build returns a text that differs between two builds of the program. If the executable can't be read, it differs between calls.
func Build() string {
	path, _ := os.Executable() // Open fails too
	file, err := os.Open(path)
	if err != nil {
		return rand.Text()
	}
	defer func() { _ = file.Close() }()
	sum := sha256.New()
	if _, err := io.CopyN(sum, file, buildIDWithin); err != nil {
		return rand.Text()
	}
	info, _ := debug.ReadBuildInfo() // it has the commit, for a build without an ID
	fmt.Fprint(sum, info)
	return hex.EncodeToString(sum.Sum(nil))
}
