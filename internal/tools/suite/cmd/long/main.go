// Long prints the arguments for go test that select the second tier: a pattern for -run, and then the packages.
// Run it in the root of the repository. Its own arguments are packages that should start first.
package main

import (
	"fmt"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/tools/suite"
)

func main() {
	s, err := suite.Load(os.DirFS("."))
	if err != nil {
		log.Fatal(err)
	}
	var names, packages []string
	for _, t := range s.Tests {
		if t.InSecondTier() {
			names, packages = append(names, t.Name), append(packages, "./"+t.Dir)
		}
	}
	slices.Sort(names)
	fmt.Printf("-run=^(%s)$\n", strings.Join(slices.Compact(names), "|"))
	fmt.Println(strings.Join(slices.Concat(os.Args[1:], slices.Compact(packages)), "\n")) // go test ignores repeated ones
}
