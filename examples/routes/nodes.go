package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"

	"github.com/typedfold/fold/examples/quickstart"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/examples/routes/router"
)

// node is an edge node, a controller or an issuer.
type node struct {
	nc        *nats.Conn
	name, dir string
	ttl       time.Duration
	pairs     map[string]string // the arguments, split at "="
	stdout    io.Writer
	log       *slog.Logger

	probeEvery time.Duration // of a controller; 0 for never
}

// edge keeps a tunnel registered for each SERVICE=ADDRESS until ctx ends or the process dies.
func (n node) edge(ctx context.Context) error {
	for service, address := range n.pairs { // routers accept the same addresses as for a route
		if err := router.Validate(&routesv1.Route{Tenant: n.name, Domain: "*", Origin: address}); err != nil {
			return fmt.Errorf("service %s: %w", service, err)
		}
	}
	db, err := fold.Open(ctx, n.nc, n.dir, tunnelsv1fold.Tunnels, createBucket, fold.Logger(n.log))
	if err != nil {
		return err
	}
	register := func(ctx context.Context, s *fold.Session) error {
		for service, address := range n.pairs {
			if _, err := db.With(s).Tunnel.Put(ctx, &tunnelsv1.Tunnel{Service: service, Node: n.name, Address: address}); err != nil {
				return err
			}
		}
		fmt.Fprintln(n.stdout, "edge", n.name, "has registered its tunnels")
		return nil
	}
	_, err = db.StartSession(n.ttl, register) // it calls register whenever the tunnels may be missing
	if err == nil {
		<-ctx.Done()
	}
	return errors.Join(err, db.Close()) // Close deletes the tunnels
}

// controller makes the policy equal to its HOST/PATH=SERVICE arguments whenever it is elected. With --probe it then probes the origins.
func (n node) controller(ctx context.Context) error {
	db, err := fold.Open(ctx, n.nc, filepath.Join(n.dir, "policy"), tunnelsv1fold.Policy, createBucket, fold.Logger(n.log))
	if err != nil {
		return err
	}
	standBy := n.standBy(ctx, "controller "+n.name)
	err = db.Lead(ctx, n.ttl, func(ctx context.Context, term *fold.Term) error {
		defer standBy()
		if err := writePolicy(ctx, db.With(term).Rule, n.pairs); err != nil {
			return err
		}
		fmt.Fprintln(n.stdout, "controller", n.name, "leads")
		if n.probeEvery > 0 {
			return n.probeOrigins(ctx)
		}
		<-ctx.Done()
		return nil
	})
	if ctx.Err() != nil {
		err = nil
	}
	return errors.Join(err, db.Close())
}

// standBy prints that this node waits for an election. again repeats that after a term, unless ctx has ended.
func (n node) standBy(ctx context.Context, who string) (again func()) {
	line := who + " stands by until it is elected"
	if n.probeEvery > 0 {
		line += "; only then does it probe the origins"
	}
	fmt.Fprintln(n.stdout, line)
	return func() {
		if ctx.Err() == nil {
			fmt.Fprintln(n.stdout, line)
		}
	}
}

// writePolicy writes the rules that differ, and deletes the others. Routers see up to 999 changes at once. Of more, they see the
// new rules before the old ones go.
func writePolicy(ctx context.Context, rules tunnelsv1fold.RuleReadWriter, services map[string]string) error {
	var wanted []*tunnelsv1.Rule
	for url, service := range services {
		host, path, _ := strings.Cut(url, "/")
		wanted = append(wanted, &tunnelsv1.Rule{Host: host, Path: "/" + path, Service: service})
	}
	plan, err := rules.Plan(ctx, wanted, tunnelsv1fold.RuleAll())
	if err != nil {
		return err
	}
	_, err = plan.Apply(ctx, fold.Force()) // the arguments are the whole policy, however much of it is new
	return err
}

// flags returns the flags that every node has.
func (n *node) flags(server *quickstart.NATS, stderr io.Writer) *flag.FlagSet {
	fs := flag.NewFlagSet("routes", flag.ContinueOnError)
	fs.SetOutput(stderr)
	server.Flags(fs)
	fs.Lookup("server").Usage = "NATS `URL` (required)"
	fs.DurationVar(&n.ttl, "ttl", 10*time.Second, "how long after its death it is replaced")
	return fs
}

// runNode parses the command line of edge or controller, and runs it with a temporary store.
func runNode(ctx context.Context, command string, args []string, stdout, stderr io.Writer) (err error) {
	n := node{pairs: map[string]string{}, stdout: stdout, log: slog.New(slog.NewTextHandler(stderr, nil))}
	var server quickstart.NATS
	fs := n.flags(&server, stderr)
	fs.StringVar(&n.name, "name", "", "this node's `name` (required)")
	role := node.edge
	if command == "controller" {
		role = node.controller
		fs.DurationVar(&n.probeEvery, "probe", 0, "probe the origin of each fixed route at this `interval`, and write the route's field healthy (default: never)")
	}
	args, err = quickstart.ParseArgs(fs, args)
	if err != nil {
		return err
	}
	for _, arg := range args {
		left, right, _ := strings.Cut(arg, "=")
		if left == "" || right == "" || n.pairs[left] != "" {
			return fmt.Errorf("argument %q: want a name that no other has, =, and a value", arg)
		}
		n.pairs[left] = right
	}
	if server.Server == "" || n.name == "" || len(n.pairs) == 0 {
		return errors.New("--server, --name and an argument are required")
	}
	return server.Run(ctx, func(nc *nats.Conn, _, tmp string) error {
		n.nc, n.dir = nc, tmp
		return role(n, ctx)
	})
}
