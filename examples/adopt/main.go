// Command adopt reads the bucket "flags" with a map and with a fold, and prints where the two differ. See
// docs/guides/adopting.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/examples/adopt/after"
	"github.com/typedfold/fold/examples/adopt/before"
	"github.com/typedfold/fold/examples/quickstart"
	"github.com/typedfold/fold/runtime/natskv"
)

const bucketName = "flags"

type config struct {
	nats  quickstart.NATS
	dir   string
	every time.Duration
}

func main() {
	var c config
	c.nats.Flags(flag.CommandLine)
	flag.StringVar(&c.dir, "dir", "", "`directory` of the fold's store (default: a temporary one)")
	flag.DurationVar(&c.every, "every", time.Second, "time between comparisons; 0 compares once, and fails if a row differs or is rejected")
	if err := quickstart.ParseFlags(flag.CommandLine, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := c.run(ctx, os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "adopt:", err)
		os.Exit(1)
	}
}

var errDiffer = errors.New("some rows differ or are rejected")

func (c config) run(ctx context.Context, stdout, stderr io.Writer) error {
	c.nats.MustConnect = true
	return c.nats.Run(ctx, func(nc *nats.Conn, embedded, tmp string) error {
		js, err := jetstream.New(nc)
		if err != nil {
			return err
		}
		if embedded != "" {
			if err := writeSample(ctx, js); err != nil {
				return err
			}
			fmt.Fprintf(stdout, "export NATS_URL=%s\n", embedded)
		}
		c.dir = cmp.Or(c.dir, tmp)
		return c.runBoth(ctx, js, stdout)
	})
}

// writeSample creates the bucket with synthetic flags, the last of which the two readers decode differently.
func writeSample(ctx context.Context, js jetstream.JetStream) error {
	bucket, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: bucketName})
	for _, row := range [][2]string{
		{"flag.my-app.dark_mode", `{"enabled": true, "percent": 25}`},
		{"flag.my-app.beta", `{"enabled": false}`},
		{"flag.billing.retry", `{"Enabled": true}`},
	} {
		if err == nil {
			_, err = bucket.PutString(ctx, row[0], row[1])
		}
	}
	return err
}

func (c config) runBoth(ctx context.Context, js jetstream.JetStream, stdout io.Writer) (err error) {
	bucket, err := natskv.Bind(ctx, js, bucketName, natskv.BucketConfig{})
	if err != nil {
		return err
	}
	plain, err := js.KeyValue(ctx, bucketName)
	if err != nil {
		return err
	}
	old, err := before.Open(ctx, plain)
	if err != nil {
		return err
	}
	next, err := after.Follow(ctx, js.Conn(), c.dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, next.Close()) }()
	if err := next.WaitHydrated(ctx); err != nil {
		return err
	}
	return c.repeat(ctx, stdout, func() (report, error) { return compare(ctx, bucket, old, next) })
}

// repeat prints each result that differs from the one before, until ctx ends. It goes on after an error, so that it can run
// through an outage.
func (c config) repeat(ctx context.Context, stdout io.Writer, compare func() (report, error)) error {
	for last := ""; ; {
		r, err := compare()
		text := r.String()
		if err != nil {
			if c.every <= 0 {
				return err
			}
			text = "not compared: " + err.Error()
		}
		if text != last && ctx.Err() == nil {
			last = text
			fmt.Fprintln(stdout, text)
		}
		if c.every <= 0 {
			if len(r.differ)+len(r.rejected) > 0 {
				return errDiffer
			}
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(c.every):
		}
	}
}
