package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold"

	"github.com/typedfold/fold/examples/quickstart"
	"github.com/typedfold/fold/examples/routes/router"
)

var createBucket = fold.CreateBucket(fold.BucketConfig{})

// serve runs the router until ctx ends. It then warns the load balancer, finishes the requests and closes the folds.
func serve(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	server := quickstart.NATS{Name: "routes"}
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	fs.SetOutput(stderr)
	server.Flags(fs)
	listen := fs.String("listen", "127.0.0.1:8080", "`address` for requests, or fd:3 for a socket that the process inherits")
	adminAddr := fs.String("admin", "127.0.0.1:8081", "`address` for the status page, /metrics, /livez, /readyz and /statusz")
	data := fs.String("data", "", "`directory` of the routes' store (default: temporary, removed on exit)")
	tunnels := fs.String("tunnels", "", "also follow the policy and the tunnels, with their stores in this `directory`")
	tlsAddr := fs.String("tls", "", "also follow the certificates, and take HTTPS requests at this `address`, or fd:4 for an inherited socket")
	certs := fs.String("certs", "", "with --tls, `directory` of the certificates' store (default: temporary, removed on exit)")
	grace := fs.Duration("grace", 10*time.Second, "how long requests may take once the listeners have closed")
	drain := fs.Duration("drain", 5*time.Second,
		"with --server, how long /readyz fails before the listeners close, so that a load balancer notices")
	join := fs.Bool("join", false, "join the fleets of the buckets, for fold wait and fold top")
	name := fs.String("name", "",
		"with --join, the `name` of this node, unique in the fleet (default: the host's name)")
	forgetAfter := fs.Duration("forget-after", 0, "with --join, how long the fleet waits for this node after its last heartbeat; only another running node then removes it (default: until it is back)")
	strict := fs.Bool("strict-readiness", false, "with --join, fail /readyz and all requests whenever fold wait could pass without this node")
	artifacts := fs.Bool("artifacts", false,
		"keep an export of the routes in NATS, so that evicted routes outlive all routers")
	maxAge := fs.Duration("max-age", 0,
		"the `age` at which the embedded server evicts routes and claims (default: never)")
	if err := quickstart.ParseFlags(fs, args); err != nil {
		return err
	}
	if server.Server == "" {
		*tlsAddr = cmp.Or(*tlsAddr, "127.0.0.1:0")
	} else {
		signal.Ignore(syscall.SIGHUP) // tools send it to make a service reload, and this one is always up to date
	}
	if *certs != "" && *tlsAddr == "" {
		return errors.New("--certs needs --tls")
	}
	if *maxAge != 0 && server.Server != "" {
		return errors.New("--max-age needs the embedded server")
	}
	log := slog.New(slog.NewTextHandler(stderr, nil))
	opts := []fold.Option{fold.Logger(log), createBucket, fold.Overlap()}
	if *strict {
		opts = append(opts, fold.StrictReadiness())
	}
	if *join {
		opts = append(opts, fold.Join(*name, nil), fold.ForgetAfter(*forgetAfter))
	} else if *forgetAfter != 0 {
		return errors.New("--forget-after needs --join")
	} else if *name != "" {
		return errors.New("--name needs --join")
	} else if *strict {
		return errors.New("--strict-readiness needs --join")
	}
	return server.Run(ctx, func(nc *nats.Conn, embedded, tmp string) (err error) {
		admin, err := quickstart.Listen(*adminAddr, log) // /livez succeeds during a long first load
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, admin.Shutdown(*grace)) }()
		edgeOpts := []fold.Option{func(c *fold.Config) { c.NATS.MaxAge = *maxAge }}
		if *artifacts {
			edgeOpts = append(edgeOpts, fold.Artifacts())
		}
		r, err := router.Open(ctx, nc, cmp.Or(*data, tmp+"/edge"), log, slices.Concat(opts, edgeOpts)...)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.Close()) }()
		if *strict {
			r.RefuseWhileNotReady()
		}
		if *tunnels != "" || embedded != "" {
			if err := r.FollowTunnels(ctx, nc, cmp.Or(*tunnels, tmp), opts...); err != nil {
				return err
			}
		}
		if embedded != "" {
			stop, err := startSample(ctx, nc, tmp, log)
			defer stop()
			if err != nil {
				return err
			}
		}
		var fronts []*quickstart.Server
		defer func() { err = errors.Join(err, shutdown(fronts, *grace)) }()
		if *tlsAddr != "" {
			config, err := r.FollowCerts(ctx, nc, cmp.Or(*certs, tmp+"/certs"), opts...)
			if err != nil {
				return err
			}
			if embedded != "" {
				if err := awaitSample(ctx, r, config); err != nil {
					return err
				}
			}
			secure, err := quickstart.ListenTLS(*tlsAddr, config, log, r)
			if err != nil {
				return err
			}
			fronts, *tlsAddr = append(fronts, secure), secure.Addr
		}
		front, err := quickstart.Listen(*listen, log, r)
		if err != nil {
			return err
		}
		fronts = append(fronts, front)
		admin.Serve(r.Health())
		fmt.Fprintf(stdout, "requests on http://%s, health on http://%s\n", front.Addr, admin.Addr)
		if *tlsAddr != "" {
			fmt.Fprintf(stdout, "TLS on %s\n", *tlsAddr)
		}
		if embedded != "" {
			fmt.Fprintf(stdout, tour, embedded, front.Addr, admin.Addr, *tlsAddr, sampleCA(tmp))
		}
		<-ctx.Done()
		r.Drain()
		if embedded == "" && *drain > 0 {
			log.Info("router: not ready, and still serving; a second signal ends it at once", "drain", *drain)
			<-time.After(*drain)
		}
		return nil
	})
}

// shutdown stops the servers side by side, so that they share one grace period.
func shutdown(servers []*quickstart.Server, grace time.Duration) error {
	var all errgroup.Group
	for _, s := range servers {
		all.Go(func() error { return s.Shutdown(grace) })
	}
	return all.Wait()
}
