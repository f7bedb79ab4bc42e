// Tier runs one tier of the tests, and says meanwhile how far it has got. Run it in the root of the repository.
//
//	go run ./internal/tools/suite/cmd/tier -long -- go test -count 1
//
// It adds the arguments that select the tier to the command. Without a command it prints them.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/tools/suite"
)

func main() {
	log.SetFlags(0)
	long := flag.Bool("long", false, "select the second tier")
	flag.Parse()
	s, err := suite.Load(os.DirFS("."))
	if err != nil {
		log.Fatal(err)
	}
	tier := s.FirstTier()
	if *long {
		tier = s.SecondTier()
	}
	if flag.NArg() == 0 {
		fmt.Println(strings.Join(tier.Args(), "\n"))
		return
	}
	cmd := exec.Command(flag.Arg(0), slices.Concat(flag.Args()[1:], tier.Args())...)
	cmd.Stderr = os.Stderr
	if err := tier.Run(cmd, os.Stdout); err != nil {
		log.Fatal(err)
	}
}
