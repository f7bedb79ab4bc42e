// Ingest copies items from a source to a stream exactly once, with one of several workers active at
// a time.
//
//	go run ./examples/ingest     run a server and two workers, and kill the active one
//	go run ./examples/ingest -server http://127.0.0.1:4225 -worker a     run one worker against your server
//
// See README.md for how it works.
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

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/examples/quickstart"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends it at once
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "ingest:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	fs := flag.NewFlagSet("ingest", flag.ContinueOnError)
	url := fs.String("server", "", "`URL` of a nova server; without it, the demo runs")
	name := fs.String("worker", "", "`name` of this worker")
	items := fs.Uint64("items", 3000, "how many items the source has")
	ttl := fs.Duration("ttl", time.Second, "time without a renewal after which a term expires, rounded up to whole seconds")
	pace := fs.Duration("pace", time.Millisecond, "pause between two items")
	if err := quickstart.ParseFlags(fs, args); err != nil {
		return err
	}
	switch {
	case *url == "" && *name == "":
		return demo(ctx, *items, &lines{w: out})
	case *url == "" || *name == "":
		return errors.New("-server and -worker must be used together")
	}
	c, err := client.New(*url)
	if err != nil {
		return err
	}
	if err := c.CreateStream(ctx, readings, client.StreamConfig{}); err != nil && !errors.Is(err, client.ErrExists) {
		return err
	}
	seconds := (*ttl + time.Second - 1).Truncate(time.Second)
	w := &worker{c: c, addr: readings, name: *name, ttl: seconds, items: *items, pace: *pace, say: out}
	return w.run(ctx)
}
