package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
	"github.com/typedfold/fold/examples/hashring/ring"
	"github.com/typedfold/fold/examples/quickstart"
)

const grace = 10 * time.Second

func serve(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	server := quickstart.NATS{Name: "hashring"}
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	fs.SetOutput(stderr)
	server.Flags(fs)
	listen := fs.String("listen", "127.0.0.1:8090", "`address` of the HTTP API")
	data := fs.String("data", "", "`directory` of the store (default: temporary, removed on exit)")
	if err := quickstart.ParseFlags(fs, args); err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(stderr, nil))
	return server.Run(ctx, func(nc *nats.Conn, embedded, tmp string) (err error) {
		rings := ring.NewRings()
		db, err := open(ctx, nc, cmp.Or(*data, tmp), rings, log)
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
		srv, err := quickstart.Listen(*listen, log, mux)
		if err != nil {
			return err
		}
		explain(stdout, srv.Addr, embedded)
		<-ctx.Done()
		return srv.Shutdown(grace)
	})
}

// open follows the bucket, and keeps the rings up to date.
func open(ctx context.Context, nc *nats.Conn, dir string, rings *ring.Rings, log *slog.Logger) (*fold.DB[ringv1fold.RingTables], error) {
	return fold.Open(ctx, nc, dir, ringv1fold.Ring, fold.CreateBucket(fold.BucketConfig{}), fold.Logger(log),
		fold.Follow(rings.Apply, ringv1fold.OriginDesc),
		fold.StrictReadiness()) // not ready without NATS, unless the probe asks for ?stale=ok
}

// writeSample fills the embedded server's bucket.
func writeSample(ctx context.Context, db *fold.DB[ringv1fold.RingTables]) error {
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

Ctrl-C ends it.
`, nats, addr)
}
