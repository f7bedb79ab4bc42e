package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
)

// commonFlags are the flags that all commands have.
type commonFlags struct {
	json    bool
	timeout time.Duration
}

func (f *commonFlags) add(c *cobra.Command, timeout time.Duration) {
	c.Flags().BoolVar(&f.json, "json", false, "print JSON")
	c.Flags().DurationVar(&f.timeout, "timeout", timeout, "time limit for the whole command")
}

// work runs do with --timeout and progress reports.
func (p *program) work(ctx context.Context, f *commonFlags, do func(context.Context, *progress) error) error {
	if f.timeout <= 0 {
		return cli.Usage("use a duration such as 1m", "--timeout must be positive, got %v", f.timeout)
	}
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	prog := &progress{to: p.Stderr, every: p.progressAfter}
	defer prog.start()()
	return do(ctx, prog)
}

// verb returns a subcommand that takes n arguments.
func (p *program) verb(use, short, long string, n int, json *bool, run func(ctx context.Context, args []string) error) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long,
		Args: cli.Args(n, n, "fold "+use),
		RunE: func(c *cobra.Command, args []string) error {
			p.JSON = *json
			return run(c.Context(), findStores(c.Context(), use, args))
		},
	}
}

type inspectFlags struct {
	commonFlags
	store string
}

func (p *program) inspectVerb() *cobra.Command {
	f := &inspectFlags{}
	c := p.verb("inspect DIR", "Show the contents of a store or an artifact",
		`Show the bucket, the cursor and the contents of a node's store. The store is not changed.
The cursor is the revision up to which the node has applied updates.`,
		1, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error { return p.inspect(ctx, f, args[0], prog) })
		})
	c.Flags().StringVar(&f.store, "store", storeAuto, "the store's `kind`: auto, pebble or log")
	f.commonFlags.add(c, 30*time.Minute)
	return c
}

func (p *program) inspect(ctx context.Context, f *inspectFlags, path string, prog *progress) error {
	if !knownStore(f.store) {
		return cli.Usage("use auto, pebble or log", "invalid --store %q", f.store)
	}
	if err := checkFolders(path); err != nil {
		return err
	}
	facts, err := inspectStore(ctx, path, f.store, prog)
	if err != nil {
		return err
	}
	if f.json {
		p.PrintJSON(facts)
		return nil
	}
	fmt.Fprintf(p.Result, "The store in %s.\n\n", path)
	facts.print(p.Result)
	return nil
}

func knownStore(kind string) bool {
	return kind == storeAuto || kind == storePebble || kind == storeLog
}

// inspectStore opens a store read-only and scans it.
func inspectStore(ctx context.Context, path, kind string, prog *progress) (f storeFacts, err error) {
	prog.step("opening the store")
	s, err := openOrCopy(ctx, path, kind, openStore)
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	return readStore(ctx, path, s, prog)
}
