package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// bucketFlags are the flags of commands that use a bucket and no store.
type bucketFlags struct {
	commonFlags
	serverFlags
}

func (f *bucketFlags) add(c *cobra.Command) {
	f.serverFlags.add(c)
	f.commonFlags.add(c, time.Minute)
}

// onBucket opens an existing bucket and calls do with it.
func (p *program) onBucket(ctx context.Context, f *bucketFlags, name string, do func(context.Context, *natskv.Bucket, *progress) error) error {
	if name == "" {
		return cli.Usage("nats kv ls lists the buckets", "the bucket's name is empty")
	}
	return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error {
		prog.step("connecting")
		conn, b, err := f.bind(ctx, p.env, name)
		defer func() { _ = conn.Shutdown(context.WithoutCancel(ctx)) }()
		if errors.Is(err, kv.ErrBucketNotFound) {
			return &cli.Error{Code: cli.ExitFailed, Err: err, Advice: "nats kv ls lists the buckets; the name is that of the stream without KV_"}
		}
		if err != nil {
			return err
		}
		return do(ctx, b, prog)
	})
}

type fenceFlags struct {
	bucketFlags
	clear bool
}

// fenced is the result of a fence.
type fenced struct {
	Bucket string `json:"bucket"`
	// FencingToken is the installed token, or "".
	FencingToken string `json:"fencing_token"`
	// Tail is the revision above which the token holds.
	Tail uint64 `json:"tail,string"`
}

func (p *program) fenceVerb() *cobra.Command {
	const use = "fence BUCKET TOKEN|--clear"
	f := &fenceFlags{}
	c := p.verb(use, "Install or rotate a bucket's fencing token, or clear it",
		`Install a fencing token on a bucket, replacing any other. Afterwards only fold writers that present this token
(fold.WithFencingToken) can write; after --clear, only those that present none. Use a new token for each holder:
UTF-8, at most 36 bytes. Installing the current token changes nothing.

The command prints a revision above which only writes with the token are stored. On a bucket that was never fenced
it takes six seconds, in which running writers find the fence. Fencing is concurrency control, not authorization.

If a token begins with a dash, put -- before it. An error means that nothing changed, unless it says that the
outcome is unknown.`, 2, &f.json, func(ctx context.Context, args []string) error {
			return p.fence(ctx, f, args)
		})
	c.Args = cli.Args(1, 2, "fold "+use)
	c.Flags().BoolVar(&f.clear, "clear", false, "clear the token, so that only writers without one can write")
	f.bucketFlags.add(c)
	return c
}

// token returns the token to install. Clearing requires --clear, because an empty argument is probably an unset shell
// variable.
func (f *fenceFlags) token(args []string) (string, error) {
	switch {
	case f.clear && len(args) == 2:
		return "", cli.Usage("give only one of them", "a token and --clear are both given")
	case f.clear:
		return "", nil
	case len(args) < 2:
		return "", cli.Usage("give the token to install, or --clear to remove the installed one", "the token is missing")
	case args[1] == "":
		return "", cli.Usage("use --clear to remove the installed token", "the token is empty")
	}
	if err := kv.ValidFencingToken(args[1]); err != nil {
		return "", cli.Usage("any short text will do, such as a counter or a UUID, as long as no earlier holder had it", "%w", err)
	}
	return args[1], nil
}

func (p *program) fence(ctx context.Context, f *fenceFlags, args []string) error {
	token, err := f.token(args)
	if err != nil {
		return err
	}
	return p.onBucket(ctx, &f.bucketFlags, args[0], func(ctx context.Context, b *natskv.Bucket, prog *progress) error {
		prog.step("fencing")
		tail, err := runtime.Fence(ctx, b, token)
		switch {
		case errors.Is(err, kv.ErrOutcomeUnknown):
			advice := "run the command again, unless another writer has taken over; " +
				"the first attempt can still arrive and replace a newer token"
			if errors.Is(err, bucket.ErrPartOfBatch) {
				advice = runtime.Hint(err)
			}
			return &cli.Error{Code: cli.ExitUnreachable, Err: err, Advice: advice}
		case err != nil:
			return err
		case f.json:
			p.PrintJSON(fenced{Bucket: b.Name(), FencingToken: token, Tail: tail.Seq()})
		case token == "":
			fmt.Fprintf(p.Result, "Bucket %q has no fencing token above revision %d.\n", b.Name(), tail)
		default:
			fmt.Fprintf(p.Result, "Bucket %q has the fencing token %q above revision %d.\n", b.Name(), token, tail)
		}
		return nil
	})
}

// tokenState is the result of fold token.
type tokenState struct {
	Bucket string `json:"bucket"`
	// Fenced reports whether there is a fence record. Without one, only writers without a token are accepted.
	Fenced bool `json:"fenced"`
	// FencingToken is the installed token, or "".
	FencingToken string `json:"fencing_token"`
	// Revision is that of the fence record.
	Revision uint64 `json:"revision,omitempty,string"`
}

func (p *program) tokenVerb() *cobra.Command {
	f := &bucketFlags{}
	c := p.verb("token BUCKET", "Print a bucket's fencing token, or an empty line if there is none",
		`Print the fencing token installed on a bucket, without writing anything. If there is none, print an empty line,
and report on the standard error whether the bucket has a fence record. A token with unprintable characters, quotes,
backslashes or surrounding spaces is printed as a quoted Go string.

The result comes from the bucket's stream leader. A leader that is cut off may return a stale token
for some seconds.`, 1, &f.json, func(ctx context.Context, args []string) error {
			return p.onBucket(ctx, f, args[0], func(ctx context.Context, b *natskv.Bucket, prog *progress) error {
				prog.step("reading the token")
				s, err := readToken(ctx, b)
				if err != nil {
					return err
				}
				p.printToken(f.json, s)
				if s.FencingToken != "" {
					p.warnOfLoss(ctx, b)
				}
				return nil
			})
		})
	f.add(c)
	return c
}

func readToken(ctx context.Context, b *natskv.Bucket) (tokenState, error) {
	rec, err := b.FenceRecord(ctx)
	switch {
	case errors.Is(err, kv.ErrKeyNotFound):
		return tokenState{Bucket: b.Name()}, nil
	case errors.Is(err, kv.ErrFenceRecord) && !errors.Is(err, bucket.ErrPartOfFence):
		return tokenState{}, &cli.Error{Code: cli.ExitFailed, Err: err, Advice: "another program or a newer version wrote to the keys _fold.fence.*; fold fence rewrites them"}
	case err != nil:
		return tokenState{}, err
	}
	return tokenState{Bucket: b.Name(), Fenced: true, FencingToken: rec.Token, Revision: rec.Revision}, nil
}

// warnOfLoss reports settings that were changed after the token was installed, and under which the bucket can lose it.
func (p *program) warnOfLoss(ctx context.Context, b *natskv.Bucket) {
	err := b.CheckFence(ctx)
	no, unsupported := errors.AsType[*kv.UnsupportedError](err)
	switch {
	case errors.Is(err, bucket.ErrAgesOut):
		fmt.Fprintf(p.Stderr, "warning: %v; install the token again with fold fence\n", err)
	case unsupported && no.Setting != "Mirror": // a mirror shows the token of its origin
		fmt.Fprintf(p.Stderr, "warning: %s; %s; then install the token again with fold fence\n", no.Detail, p.directAll(no.Hint()))
	}
}

func (p *program) printToken(json bool, s tokenState) {
	if json {
		p.PrintJSON(s)
		return
	}
	fmt.Fprintln(p.Result, cli.Quote(s.FencingToken))
	switch {
	case !s.Fenced:
		fmt.Fprintf(p.Stderr, "note: bucket %q has no fence record: writers without a token write unchecked, and one with a token is refused\n", s.Bucket)
	case s.FencingToken == "":
		fmt.Fprintf(p.Stderr, "note: bucket %q has no fencing token, by its fence record of revision %d: its writers are those that present none\n", s.Bucket, s.Revision)
	}
}
