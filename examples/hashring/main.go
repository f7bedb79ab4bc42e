// Hashring maps requests to a changing set of origins in a NATS bucket, moving as few requests as
// possible on each change.
//
//	go run ./examples/hashring   # serve, with an embedded NATS server and four origins
//	go run ./examples/hashring serve --server nats://host --data ./ring-data
//	go run ./examples/hashring join --server nats://host cdn o5 10.0.0.5:80
//	go run ./examples/hashring register --server nats://host cdn o8 10.0.0.8:80
//
// See README.md for a tour.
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
)

const usage = `usage: hashring [command] [flags] [arguments]

  serve                     run the fold and its HTTP API (the default command)
  register RING ID ADDRESS  keep an origin in the ring for as long as this process lives
  join RING ID ADDRESS ...  add origins that stay until they leave, or change them: all at once
  leave RING ID ...         remove origins

Each command has -h. Flags may also follow the arguments. Put -- before arguments that start with a dash.
`

func main() {
	// The first signal starts a graceful shutdown, and a second one kills the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "hashring:", err)
		var h interface{ Hint() string }
		if errors.As(err, &h) && h.Hint() != "" {
			fmt.Fprintln(os.Stderr, "hint:", h.Hint())
		}
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if len(args) > 0 && (args[0] == "-h" || args[0] == "--help") {
		args = []string{"help"}
	}
	name := "serve"
	if len(args) > 0 && len(args[0]) > 0 && args[0][0] != '-' {
		name, args = args[0], args[1:]
	}
	switch name {
	case "serve":
		return serve(ctx, args, stdout, stderr)
	case "register":
		return runRegister(ctx, args, stdout, stderr)
	case "join", "leave":
		return control(ctx, name, args, stdout, stderr)
	case "help":
		_, err := io.WriteString(stdout, usage)
		return err
	}
	return fmt.Errorf("unknown command %q\n%s", name, usage)
}
