// Routes is a tunnel router: an HTTP reverse proxy whose policy, tunnels and fixed routes are NATS buckets, held locally.
//
//	go run ./examples/routes                 serve, with a NATS server and two origins inside the process
//	go run ./examples/routes serve --server nats://host --data ./routes-data
//	go run ./examples/routes put --server nats://host acme www.example.com 127.0.0.1:9000
//
// README.md has the tour.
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

const usage = `usage: routes [command] [flags] [arguments]

  serve                           the router (the default command)
  edge SERVICE=ADDRESS...         register tunnels for as long as this process lives
  controller HOST/PATH=SERVICE... write this policy whenever this process is elected
  issuer                          keep a certificate for each domain whenever this process is elected
  claim TENANT DOMAIN             give a domain to a tenant, unless another has it
  put TENANT DOMAIN ORIGIN        claim the domain and write a fixed route; DOMAIN may be *.name, or *
  move TENANT DOMAIN ORIGIN       send an existing route to another origin
  delete TENANT DOMAIN            remove a route, and free its domain
  list [TENANT]                   print the fixed routes

Each command has -h. Flags may also follow the arguments. Put -- before arguments that start with a dash.
`

func main() {
	// The first signal starts a graceful shutdown, and a second one kills the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "routes:", err)
		var h interface{ Hint() string }
		if errors.As(err, &h) {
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
	case "edge", "controller":
		return runNode(ctx, name, args, stdout, stderr)
	case "issuer":
		return runIssuer(ctx, args, stdout, stderr)
	case "claim", "put", "move", "delete", "list":
		return control(ctx, name, args, stdout, stderr)
	case "help":
		_, err := io.WriteString(stdout, usage)
		return err
	}
	return fmt.Errorf("unknown command %q\n%s", name, usage)
}
