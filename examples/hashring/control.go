package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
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
	var weight uint32
	var config natskv.BucketConfig
	if name == "join" {
		weightFlag(fs, &weight)
		replicasFlag(fs, &config)
	}
	args, err := quickstart.ParseArgs(fs, args)
	if err != nil {
		return err
	}
	switch {
	case server.Server == "":
		return errNoServer
	case name == "join" && (len(args) < 3 || len(args)%2 == 0):
		return errors.New("join: want RING ID ADDRESS, and further pairs of ID ADDRESS")
	case name == "leave" && len(args) < 2:
		return errors.New("leave: want RING ID, and further IDs")
	case name == "join":
		if err := checkAddresses(args[1:], stderr); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, *timeout)
	defer cancel()
	return server.Run(ctx, func(nc *nats.Conn, _, _ string) error {
		js, err := jetstream.New(nc)
		if err != nil {
			return err
		}

		if name == "leave" {
			bucket, err := natskv.Bind(ctx, js, ring.Bucket, config)
			if err != nil {
				return err
			}
			return retryConflicts(func() error { return leave(ctx, bucket, args[0], args[1:], stdout) })
		}

		bucket, err := natskv.Open(ctx, js, ring.Bucket, config)
		if err != nil {
			return err
		}
		return retryConflicts(func() error { return join(ctx, bucket, args[0], args[1:], weight, stdout) })
	})
}

// checkAddresses catches a list of IDs, as leave takes, in place of pairs of ID and address. A bare host name is a
// valid address, so it refuses only one that differs from its ID by a number, as in "o7 o8", and warns of the others.
func checkAddresses(pairs []string, stderr io.Writer) error {
	const digits = "0123456789"

	for i := 0; i < len(pairs); i += 2 {
		id := pairs[i]
		address := pairs[i+1]
		if address == id || strings.ContainsAny(address, ":./") {
			continue
		}

		stem := strings.TrimRight(id, digits)
		areNumbered := stem != "" && id != stem && address != stem
		if areNumbered && strings.TrimRight(address, digits) == stem {
			return fmt.Errorf("join: want HOST:PORT after the ID %q, got %q", id, address)
		}
		fmt.Fprintf(stderr, "join: warning: %q has no port, and is taken as the address of %q\n", address, id)
	}
	return nil
}

// retryConflicts repeats a command for as long as another writer changes its origins first. The command's context
// bounds the retries.
func retryConflicts(command func() error) error {
	for {
		if err := command(); !errors.Is(err, fold.ErrConflict) {
			return err
		}
	}
}

// join writes all origins or none. pairs has the ID and the address of each.
func join(ctx context.Context, bucket kv.Bucket, ringName string, pairs []string, weight uint32, out io.Writer) error {
	w := ringv1fold.NewOriginWriter(bucket)
	b := runtime.NewBatch(bucket)
	for i := 0; i < len(pairs); i += 2 {
		origin := &ringv1.Origin{Ring: ringName, OriginId: pairs[i], Address: pairs[i+1], Weight: weight}
		rev, hasLeft, err := checkOrigin(ctx, bucket, ringv1fold.OriginKey{Ring: ringName, OriginID: origin.OriginId})
		switch {
		case hasLeft || errors.Is(err, kv.ErrKeyNotFound):
			w.CreateIn(b, origin)
		case err != nil:
			return err
		default:
			w.UpdateIn(b, origin, rev)
		}
	}

	if err := b.Commit(ctx); err != nil {
		return err
	}
	fmt.Fprintf(out, "ring %s: join of %d, at revision %d\n", ringName, b.Len(), b.Revision().Seq())
	return nil
}

// leave removes origins in one batch, and can be repeated. If the bucket does not know an ID, leave removes the others
// and then fails.
func leave(ctx context.Context, bucket kv.Bucket, ringName string, ids []string, out io.Writer) error {
	w := ringv1fold.NewOriginWriter(bucket)
	b := runtime.NewBatch(bucket)
	var unknown error
	for _, id := range ids {
		key := ringv1fold.OriginKey{Ring: ringName, OriginID: id}
		rev, hasLeft, err := checkOrigin(ctx, bucket, key)
		switch {
		case errors.Is(err, kv.ErrKeyNotFound):
			unknown = errors.Join(unknown, fmt.Errorf("ring %q has no origin %q", ringName, id))
		case err != nil:
			return err
		case hasLeft:
			fmt.Fprintf(out, "ring %s: %s has already left\n", ringName, id)
		default:
			w.DeleteIn(b, key, runtime.At(rev))
		}
	}
	if b.Len() == 0 {
		return unknown
	}

	if err := b.Commit(ctx); err != nil {
		return err
	}
	fmt.Fprintf(out, "ring %s: leave of %d, at revision %d\n", ringName, b.Len(), b.Revision().Seq())
	return unknown
}

// checkOrigin returns an origin's revision and whether it was deleted, or kv.ErrKeyNotFound for an unknown one.
// It fails for a registered origin: its session would undo a leave, and after a join the row would outlive a crash.
// Callers write at that revision, since the origin may register after the check.
func checkOrigin(
	ctx context.Context, bucket kv.Bucket, key ringv1fold.OriginKey,
) (rev ringv1fold.OriginRev, hasLeft bool, err error) {
	encoded, err := key.AppendKey(nil)
	if err != nil {
		return rev, false, err
	}
	entry, err := bucket.Entry(ctx, string(encoded))
	if err != nil {
		return rev, false, err
	}

	var origin ringv1.Origin
	isRegistered := proto.Unmarshal(entry.Value, &origin) == nil && origin.GetSession() != ""
	if isRegistered {
		return rev, false, fmt.Errorf("origin %q of ring %q is registered by a process, so nothing was changed; "+
			"stop that process, or wait for its TTL if it has died", key.OriginID, key.Ring)
	}
	return runtime.NewRev(key, entry.Version.Seq()), entry.IsTombstone(), nil
}
