// Command fold shows the state and the rows of folds, and recovers them from incidents. It also exports and imports them
// as artifacts, and sets up and fences their buckets.
package main

import (
	"os"

	"github.com/typedfold/fold/internal/cli"
)

func main() {
	p := &program{env: os.Getenv, stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, progressAfter: cli.ProgressInterval}
	p.keyboard, p.screen = terminal(os.Stdin), terminal(os.Stdout) != nil && os.Getenv("TERM") != "dumb"
	p.Width = cli.TerminalWidth(os.Stdout, os.Getenv)
	os.Exit(cli.Main(p.run))
}
