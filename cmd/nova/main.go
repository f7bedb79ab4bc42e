// Command nova serves streams, and appends to, fences, reads, trims and benchmarks them.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)   // the second signal ends what does not end by the first
	signal.Ignore(syscall.SIGPIPE) // a closed output must not kill a server or an append
	p := &program{env: os.Getenv, in: os.Stdin, out: os.Stdout, err: os.Stderr, progressAfter: progressAfter}
	p.terminal = term.IsTerminal(int(os.Stdout.Fd()))
	os.Exit(p.run(ctx, os.Args[1:]))
}
