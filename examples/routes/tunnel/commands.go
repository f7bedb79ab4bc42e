package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, "tunnel:", err, fold.Hint(err))
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	switch {
	case len(args) == 0:
		return runDemo(ctx, out)
	case args[0] == "router":
		return runRouter(ctx, args[1:], out)
	case args[0] == "agent":
		return runAgent(ctx, args[1:])
	}
	return errors.New("give no argument for a demo, or see `router --help` and `agent --help`")
}

func runRouter(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("router", flag.ExitOnError)
	server := flags.String("server", "", "`URL` of NATS (default $NATS_URL, or "+nats.DefaultURL+")")
	listen := flags.String("listen", "127.0.0.1:8080", "`address` for requests and for agents")
	dir := flags.String("data", "data", "`directory` for this router's copy of the routes")
	name := flags.String("name", "", "unique `name` of this router (default the machine's, so a second one needs it)")
	if flags.Parse(args) != nil || flags.NArg() > 0 {
		return errors.New("router takes only flags; see `router --help`")
	}
	nc, err := fold.Connect(ctx, cmp.Or(*server, os.Getenv("NATS_URL"), nats.DefaultURL))
	if err != nil {
		return err
	}
	defer nc.Close()
	var r router
	db, err := r.open(ctx, nc, *dir, *name)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := catchUp(ctx, nc, db); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", *listen)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "routing on http://%s\n", listener.Addr())
	return serve(ctx, listener, &r)
}

func runAgent(ctx context.Context, args []string) error {
	a := agent{token: os.Getenv("TUNNEL_TOKEN")} // ps would show a flag
	flags := flag.NewFlagSet("agent", flag.ExitOnError)
	flags.StringVar(&a.router, "router", "http://127.0.0.1:8080", "`URL` of the router")
	flags.StringVar(&a.host, "host", "", "`host` of the route, whose token is in $TUNNEL_TOKEN")
	flags.StringVar(&a.origin, "origin", "", "`host:port` of the service")
	if flags.Parse(args) != nil || flags.NArg() > 0 {
		return errors.New("agent takes only flags; see `agent --help`")
	}
	if _, _, err := net.SplitHostPort(a.origin); err != nil || a.host == "" || a.token == "" {
		return errors.New("agent needs --host HOST, --origin HOST:PORT, and a token in TUNNEL_TOKEN")
	}
	a.run(ctx)
	return nil
}

// serve answers requests until ctx ends.
func serve(ctx context.Context, listener net.Listener, handler http.Handler) error {
	server := &http.Server{
		Handler:           handler,
		Protocols:         serverProtocols(),
		ReadHeaderTimeout: 30 * time.Second,
		IdleTimeout:       2 * time.Minute,
		BaseContext:       func(net.Listener) context.Context { return ctx }, // ends the tunnels too
	}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
