// Ledger moves money between accounts from several processes, kills them meanwhile, and checks that no cent is made or lost.
//
//	go run ./examples/ledger
//
// ledger.go and node.go are the application. The other files drive and check it. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// The environment of a process that the demo starts as a node.
const envServer, envStore = "LEDGER_SERVER", "LEDGER_STORE"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends it at once
	var err error
	if server := os.Getenv(envServer); server != "" {
		err = runNode(context.Background(), server, os.Getenv(envStore)) // it outlasts Ctrl-C, for the last check
	} else {
		err = run(ctx, os.Args[1:], os.Stdout)
	}
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "ledger:", err)
		os.Exit(1)
	}
}

type options struct {
	nodes, accounts, kills, every int
	pace                          time.Duration
	listen                        string
}

func run(ctx context.Context, args []string, out io.Writer) error {
	var o options
	fs := flag.NewFlagSet("ledger", flag.ContinueOnError)
	fs.IntVar(&o.nodes, "nodes", 3, "number of processes")
	fs.IntVar(&o.accounts, "accounts", 1000, "number of accounts")
	fs.IntVar(&o.kills, "kills", 200, "stop after this many kills")
	fs.IntVar(&o.every, "every", 200, "transfers between two kills")
	fs.DurationVar(&o.pace, "pace", 20*time.Millisecond, "pause between two transfers of a node")
	fs.StringVar(&o.listen, "listen", "127.0.0.1:0", "`address` of the page")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if min(o.nodes, o.accounts-1, o.kills, o.every) < 1 || fs.NArg() > 0 {
		return errors.New("it takes only flags: -accounts of at least 2, and -nodes, -kills and -every of at least 1")
	}
	return (&demo{options: o, out: out, answers: map[string]bool{}, due: make(chan struct{}, 1)}).run(ctx)
}
