package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
	"github.com/typedfold/fold/examples/hashring/ring"
	"github.com/typedfold/fold/examples/quickstart"
)

// control adds or removes origins in one atomic batch. It needs no fold.
func control(ctx context.Context, name string, args []string, stdout, stderr io.Writer) error {
	server := quickstart.NATS{Name: "hashring-" + name, MustConnect: true}
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	fs.SetOutput(stderr)
	server.Flags(fs)
	fs.Lookup("server").Usage = "NATS `URL` (required)"
	timeout := fs.Duration("timeout", 10*time.Second, "how long the command may take")
	weight := uint(1)
	if name == "join" {
		fs.UintVar(&weight, "weight", 1, "relative share of requests for each origin; 0 disables the origin but keeps its row")
	}
	args, err := quickstart.ParseArgs(fs, args)
	if err != nil {
		return err
	}
	switch {
	case server.Server == "":
		return errors.New("--server is required; serve prints the address of its embedded server")
	case name == "join" && (len(args) < 3 || len(args)%2 == 0):
		return errors.New("join: want RING ID ADDRESS, and further pairs of ID ADDRESS")
	case name == "leave" && len(args) < 2:
		return errors.New("leave: want RING ID, and further IDs")
	}
	ctx, cancel := context.WithTimeout(ctx, *timeout)
	defer cancel()
	return server.Run(ctx, func(nc *nats.Conn, _, _ string) error { return write(ctx, nc, name, args, weight, stdout) })
}

func write(ctx context.Context, nc *nats.Conn, name string, args []string, weight uint, stdout io.Writer) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	bucket, err := natskv.Open(ctx, js, ring.Bucket, natskv.BucketConfig{})
	if err != nil {
		return err
	}
	w := ringv1fold.NewOriginWriter(bucket)
	b := runtime.NewBatch(bucket) // all of them or none
	ringName, rest := args[0], args[1:]
	if name == "leave" {
		for _, id := range rest {
			w.DeleteIn(b, ringv1fold.OriginKey{Ring: ringName, OriginID: id})
		}
	} else {
		for i := 0; i < len(rest); i += 2 {
			w.PutIn(b, &ringv1.Origin{Ring: ringName, OriginId: rest[i], Address: rest[i+1], Weight: uint32(min(weight, 1<<16))})
		}
	}
	if err := b.Commit(ctx); err != nil {
		return err
	}
	fmt.Fprintf(stdout, "ring %s: %s of %d, at revision %d\n", ringName, name, b.Len(), b.Revision().Seq())
	return nil
}
