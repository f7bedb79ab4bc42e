// Command nova serves streams, and appends to, fences, reads, trims and benchmarks them.
package main

import (
	"os"

	"golang.org/x/term"

	"github.com/typedfold/fold/internal/cli"
)

func main() {
	p := &program{env: os.Getenv, in: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, progressAfter: cli.ProgressInterval}
	p.terminal = term.IsTerminal(int(os.Stdout.Fd()))
	p.interactive = term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stderr.Fd()))
	p.Width = cli.TerminalWidth(os.Stdout, os.Getenv)
	os.Exit(cli.Main(p.run))
}
