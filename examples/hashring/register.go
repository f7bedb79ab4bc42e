package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
	"github.com/typedfold/fold/examples/hashring/ring"
	"github.com/typedfold/fold/examples/quickstart"
)

// runRegister stands in for an origin. A real one calls ring.Register in its own process, once it listens.
func runRegister(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	server := quickstart.NATS{Name: "hashring-register"}
	var bucket fold.BucketConfig
	var weight uint32

	fs := flag.NewFlagSet("register", flag.ContinueOnError)
	fs.SetOutput(stderr)
	server.Flags(fs)
	fs.Lookup("server").Usage = "NATS `URL` (required)"
	replicasFlag(fs, &bucket)
	weightFlag(fs, &weight)
	ttl := fs.Duration("ttl", 10*time.Second, "how long the origin stays after a crash: whole seconds, 3s to 10m")

	args, err := quickstart.ParseArgs(fs, args)
	switch {
	case err != nil:
		return err
	case server.Server == "":
		return errNoServer
	case len(args) != 3:
		return errors.New("register: want RING ID ADDRESS")
	}

	origin := &ringv1.Origin{Ring: args[0], OriginId: args[1], Address: args[2], Weight: weight}
	stored := func() {
		fmt.Fprintf(stdout, "ring %s: %s is registered by process %d\n", origin.Ring, origin.OriginId, os.Getpid())
	}

	log := slog.New(slog.NewTextHandler(stderr, nil))
	return server.Run(ctx, func(nc *nats.Conn, _, _ string) (err error) {
		db, err := fold.Open(ctx, nc, "", ringv1fold.Ring, fold.InMemory(), fold.CreateBucket(bucket), fold.Logger(log))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, db.Close()) }() // removes the origin

		if err := ring.Register(db, origin, *ttl, stored); err != nil {
			return err
		}

		select {
		case <-ctx.Done():
			return nil
		case <-db.Done():
			return db.Err()
		}
	})
}
