// Flags serves feature flags from memory, and writes no file. It connects to NATS_URL, with the file NATS_CREDS if
// that is set. fold's docs/guides/stateless.md shows how to copy it, and how to run it on Kubernetes.
//
// The bucket must exist. On a cluster, create it with: fold bucket create flags --replicas 3
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/flags/internal/gen/flags/v1/flagsv1fold"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil {
		log.Fatalln(err, fold.Hint(err))
	}
}

// nodeOptions returns the options with which the program and its tests open the tables.
func nodeOptions(name string) []fold.Option {
	return []fold.Option{
		fold.InMemory(),                     // no directory
		fold.Resident(flagsv1fold.FlagDesc), // for Peek
		fold.Join(name, nil),                // for fold wait; "" is the host's or pod's name
		fold.ForgetAfter(2 * time.Minute),   // a dead pod's name does not come back
	}
}

// run opens its ports only once it has the flags. Until then the pod is not ready, and a rollout keeps the old pods.
func run(ctx context.Context, args []string, out io.Writer) error {
	fs := flag.NewFlagSet("flags", flag.ExitOnError)
	listen := fs.String("listen", "127.0.0.1:8080", "`address` for requests")
	admin := fs.String("admin", "127.0.0.1:8081", "`address` for probes, metrics and the status page; keep it private")
	name := fs.String("name", "", "unique `name` of this node (default the host's)")
	allowEmpty := fs.Bool("allow-empty-start", false, "serve the defaults if NATS can't be reached at the start")
	_ = fs.Parse(args) // exits after an error

	var login []nats.Option
	if creds := os.Getenv("NATS_CREDS"); creds != "" {
		login = append(login, nats.UserCredentials(creds))
	}
	nc, err := fold.Connect(ctx, os.Getenv("NATS_URL"), login...)
	if err != nil {
		return err
	}
	defer nc.Close()

	options := nodeOptions(*name)
	if *allowEmpty {
		options = append(options, fold.AllowEmptyStart())
	}
	db, err := fold.Open(ctx, nc, "", flagsv1fold.Flags, options...) // waits for the rows
	if err != nil {
		return err
	}
	defer db.Close() // leaves the fleet

	if loaded := db.Status().EmptySince.IsZero(); loaded {
		if err := awaitFlags(ctx, db, out); err != nil {
			return err
		}
	}
	return serve(ctx, db, *listen, *admin, out)
}

// awaitFlags waits while the table is empty or a flag is rejected. The old pods then have values that this one lacks.
func awaitFlags(ctx context.Context, db *database, out io.Writer) error {
	for printed := ""; ; {
		why := "the bucket has no flags; waiting for the first one"
		if db.Status().RejectedKeys > 0 {
			why = "the bucket has an invalid flag; waiting until it is corrected or deleted"
		} else {
			for range db.Tables.Flag.PeekAll(flagsv1fold.FlagAll()) {
				return nil
			}
		}
		if why != printed {
			fmt.Fprintln(out, why)
			printed = why
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return fmt.Errorf("wait for the flags: %w", ctx.Err())
		}
	}
}

// serve answers on both addresses until ctx ends, and then lets the open requests finish.
func serve(ctx context.Context, db *database, publicAddr, adminAddr string, out io.Writer) error {
	publicPort, err := net.Listen("tcp", publicAddr)
	if err != nil {
		return err
	}
	defer publicPort.Close()
	adminPort, err := net.Listen("tcp", adminAddr)
	if err != nil {
		return err
	}
	public := &http.Server{Handler: handler(db), ReadHeaderTimeout: 5 * time.Second}
	admin := &http.Server{Handler: db.Handler(), ReadHeaderTimeout: 5 * time.Second}
	defer admin.Close()

	failed := make(chan error, 2)
	go func() { failed <- public.Serve(publicPort) }()
	go func() { failed <- admin.Serve(adminPort) }()
	fmt.Fprintf(out, "requests on http://%s, admin on http://%s\n", publicPort.Addr(), adminPort.Addr())
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return public.Shutdown(grace)
}
