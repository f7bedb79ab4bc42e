package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/follow/follower"
	kvbucket "github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/node/storedir"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

type repairFlags struct {
	serverFlags
	explain, audit, adopt, json bool
	dir, store, bucket, mode    string
	artifacts                   []string
	scratch                     string
	timeout                     time.Duration
}

func (p *program) repairVerb() *cobra.Command {
	f := &repairFlags{}
	c := &cobra.Command{
		Use:   "repair DIR --explain",
		Short: "Explain how a node would resume or repair itself at its next start",
		Long: `Open a node's store read-only and check whether the node can resume from its cursor. If it can't,
simulate its repair without changing the store or the bucket.

The defaults are those of fold.Open; pass any other repair options that the node runs with. The exit code is 0 if the
node would continue, 1 if it would refuse or the check failed, 2 for a usage error, and 3 if the server is unreachable.`,
		Args: cli.Args(0, 1, "fold repair DIR --explain"),
		RunE: func(c *cobra.Command, args []string) error {
			p.JSON = f.json
			if len(args) == 1 {
				if f.dir != "" {
					return cli.Usage("leave out --dir", "the store is given twice, also as %q", args[0])
				}
				f.dir = args[0]
			}
			f.dir = storedir.Find(c.Context(), f.dir)
			return p.repair(c.Context(), f)
		},
	}
	c.Flags().BoolVar(&f.explain, "explain", false, "show what the node would do, without doing it")
	c.Flags().BoolVar(&f.audit, "audit", false, "if the node would resume, also show what an audit would find")
	c.Flags().StringVar(&f.dir, "dir", "", "the `store`, in place of DIR")
	c.Flags().StringVar(&f.store, "store", storeAuto, "the store's `kind`: auto, pebble or log")
	c.Flags().StringVar(&f.bucket, "bucket", "", "the bucket's `name` (default the one recorded in the store)")
	c.Flags().StringVar(&f.mode, "mode", runtime.RepairContinue.String(),
		"the repair `mode`: continue, auto, relist, restore or off")
	c.Flags().StringArrayVar(&f.artifacts, "artifact", nil,
		"`folder` of an artifact to restore from; may be given more than once")
	c.Flags().BoolVar(&f.adopt, "adopt-new-log", false, "follow a bucket that was re-created, restored or lost writes")
	c.Flags().BoolVar(&f.emptyPutIsTombstone, "empty-put-is-tombstone", false, "read a put without bytes as a delete, for a bucket that slipstream writes to")
	c.Flags().StringVar(&f.scratch, "scratch", "", "`folder` for temporary files (default the system's)")
	c.Flags().DurationVar(&f.timeout, "timeout", 5*time.Minute, "time limit for the whole command")
	c.Flags().BoolVar(&f.json, "json", false, "print JSON")
	f.serverFlags.add(c)
	listAsAdvanced(c, "dir")
	return c
}

// check validates the flags before anything is opened.
func (f *repairFlags) check() (o runtime.RepairOptions, err error) {
	switch {
	case !f.explain:
		return o, cli.Usage("to see what it would do, add --explain, and name its store",
			"a node repairs itself when it starts; this command only explains the repair")
	case f.dir == "":
		return o, cli.Usage("name the node's store", "DIR is missing")
	case !knownStore(f.store):
		return o, cli.Usage("use auto, pebble or log", "invalid --store %q", f.store)
	case f.timeout <= 0:
		return o, cli.Usage("use a duration such as 1m", "--timeout must be positive, got %v", f.timeout)
	}
	if err := checkFolders(append(f.artifacts, f.dir, f.scratch)...); err != nil {
		return o, err
	}
	o = runtime.RepairOptions{Mode: runtime.RepairContinue + 1, AdoptNewLog: f.adopt, Scratch: f.scratch}
	for m := runtime.RepairAuto; m <= runtime.RepairContinue; m++ {
		if m.String() == f.mode {
			o.Mode = m
		}
	}
	if o.Mode > runtime.RepairContinue {
		return o, cli.Usage("use auto, continue, relist, restore or off", "invalid --mode %q", f.mode)
	}
	if len(f.artifacts) > 0 {
		o.Source = &artifacts{dirs: f.artifacts, scratch: f.scratch}
	}
	if err := o.Validate(); err != nil {
		return o, cli.Usage("name an artifact's folder with --artifact", "%w", err)
	}
	return o, nil
}

func (p *program) repair(ctx context.Context, f *repairFlags) (err error) {
	o, err := f.check()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	prog := &progress{to: p.Stderr, every: p.progressAfter}
	defer prog.start()()
	prog.step("opening the store")
	s, err := openOrCopy(ctx, f.dir, f.store, openStore)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	x, err := p.explain(ctx, f, s, o, prog)
	if err != nil {
		return err
	}
	if x.Refusal != nil {
		x.Refusal.Hint = p.directAll(x.Refusal.Hint)
	}
	if f.json {
		p.PrintJSON(x)
	} else {
		printExplanation(p.Result, f.dir, x, p.Width)
	}
	if x.Verdict == runtime.WouldRefuse || x.Audit != nil && x.Audit.Verdict == runtime.AuditContradicts {
		return errReported
	}
	return nil
}

func (p *program) explain(ctx context.Context, f *repairFlags, s store.Store, o runtime.RepairOptions, prog *progress) (*runtime.Explanation, error) {
	name := f.bucket
	if name == "" {
		labels, err := layout.ReadLabels(s)
		if err != nil {
			return nil, err
		}
		if name = labels.Bucket; name == "" {
			return nil, cli.Usage("name it with --bucket", "the store does not record its bucket")
		}
	}
	prog.step("connecting")
	conn, bucket, err := f.bind(ctx, p.env, name)
	defer func() { _ = conn.Shutdown(context.WithoutCancel(ctx)) }()
	if err != nil {
		return nil, err
	}
	prog.step("querying the bucket")
	// The wrapper below hides that from Explain.
	if err := follower.RecallTTLs(s, kvbucket.SeenTTLOf(bucket)); err != nil {
		return nil, err
	}
	o.AdoptNewLog = o.AdoptNewLog || hasFleetPermit(ctx, conn, bucket, s)
	x, err := runtime.Explain(ctx, watchedBucket{Bucket: bucket, p: prog}, s, runtime.ExplainOptions{Repair: o, Audit: f.audit})
	if err != nil {
		return nil, fmt.Errorf("bucket %q: %w", name, err)
	}
	return x, nil
}

// hasFleetPermit reports whether the fleet's permit lets the node of a store follow a changed bucket.
func hasFleetPermit(ctx context.Context, conn *natskv.Conn, bucket *natskv.Bucket, s store.Store) bool {
	facts, factsErr := layout.FactsOf(s)
	js, jsErr := conn.JetStream()
	log, err := bucket.Info(ctx)
	return errors.Join(factsErr, jsErr, err) == nil && permit.Exists(ctx, js, facts.Cursor, facts.Log, log)
}
