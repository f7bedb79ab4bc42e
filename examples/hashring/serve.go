package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
	"github.com/typedfold/fold/examples/hashring/ring"
	"github.com/typedfold/fold/examples/quickstart"
)

const grace = 10 * time.Second

type database = fold.DB[ringv1fold.RingTables]

func serve(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	server := quickstart.NATS{Name: "hashring"}
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	fs.SetOutput(stderr)
	server.Flags(fs)
	listen := fs.String("listen", "127.0.0.1:8090", "`address` of the HTTP API")
	data := fs.String("data", "", "`directory` of the store (default: temporary, removed on exit)")
	name := fs.String("name", "", "unique `name` of this node in the fleet (default: HOSTNAME-PORT)")
	var bucket fold.BucketConfig
	replicasFlag(fs, &bucket)
	if err := quickstart.ParseFlags(fs, args); err != nil {
		return err
	}

	log := slog.New(slog.NewTextHandler(stderr, nil))
	return server.Run(ctx, func(nc *nats.Conn, embedded, tmp string) (err error) {
		srv, err := quickstart.Listen(*listen, log) // not ready until Serve
		if err != nil {
			return err
		}
		shutDown := sync.OnceValue(func() error { return srv.Shutdown(grace) })
		defer shutDown()

		rings := ring.NewRings()
		options := []fold.Option{
			rings.Follow(),
			fold.CreateBucket(bucket),
			fold.Logger(log),
			fold.Join(cmp.Or(*name, defaultName(srv.Addr)), nil), // for fold wait
			fold.ForgetAfter(2 * time.Minute),                    // so that a dead node does not fail waits for ever
			fold.StrictReadiness(),                               // not ready without NATS, except for ?stale=ok
		}
		if embedded != "" {
			options = append(options, printChanges(stdout))
		} else {
			options = append(options, logChanges(log))
		}

		db, err := fold.Open(ctx, nc, cmp.Or(*data, tmp), ringv1fold.Ring, options...)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, db.Close()) }()
		if embedded != "" {
			if err := writeSample(ctx, db); err != nil {
				return err
			}
		}
		mux := http.NewServeMux()
		mux.Handle("/", rings.Handler())
		mux.Handle("/-/", http.StripPrefix("/-", db.Handler()))
		mux.Handle("GET /readyz", db.Handler())
		srv.Serve(mux)
		explain(stdout, srv.Addr, embedded)
		<-ctx.Done()
		return shutDown()
	})
}

// defaultName includes the port, so that several nodes can run on one host.
func defaultName(addr string) string {
	host, _ := os.Hostname()
	_, port, _ := net.SplitHostPort(addr)
	return host + "-" + port
}

// writeSample fills the embedded server's bucket.
func writeSample(ctx context.Context, db *database) error {
	b := db.NewBatch()
	for i := 1; i <= 4; i++ {
		db.Tables.Origin.CreateIn(b, &ringv1.Origin{Ring: "cdn", OriginId: fmt.Sprintf("o%d", i), Address: fmt.Sprintf("10.0.0.%d:80", i), Weight: 1})
	}
	return b.Commit(ctx)
}

func explain(w io.Writer, addr, nats string) {
	fmt.Fprintf(w, "rings on http://%s\n", addr)
	if nats == "" {
		return
	}
	fmt.Fprintf(w, `
An embedded NATS server is on %[1]s

Try:

  curl http://%[2]s/cdn                    # the members of ring cdn
  curl http://%[2]s/cdn/some/path.jpg      # whose request is it, and who is next
  go run ./examples/hashring leave --server %[1]s cdn o2
  go run ./examples/hashring join --server %[1]s --weight 2 cdn o5 10.0.0.5:80

Register an origin, and kill -9 the process that it names. A few seconds later, the origin leaves the ring:

  go run ./examples/hashring register --server %[1]s --ttl 3s cdn o8 10.0.0.8:80 &

Each change is printed below. Ctrl-C ends the demo.
`, nats, addr)
}
