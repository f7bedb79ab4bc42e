// Command fold inspects stopped folds and explains what they would do at their next start. It also exports and imports them
// as artifacts, and fences their buckets.
package main

import (
	"os"

	"github.com/typedfold/fold/internal/cli"
)

func main() {
	p := &program{env: os.Getenv, Program: cli.Program{Stdout: os.Stdout, Stderr: os.Stderr}, progressAfter: cli.ProgressInterval}
	os.Exit(cli.Main(p.run))
}
