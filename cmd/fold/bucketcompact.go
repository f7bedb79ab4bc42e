package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/sys/human"
)

type compactFlags struct {
	changeFlags
	olderThan     time.Duration
	includePurges bool
}

// compactResult is the output of fold bucket compact.
type compactResult struct {
	setup.CompactReport
	DryRun bool `json:"dry_run"`
}

func (p *program) compactBucketVerb() *cobra.Command {
	f := &compactFlags{}
	c := p.verb("compact NAME", "Remove a bucket's old delete markers",
		`Remove the delete markers that deleted keys have left in a bucket, after asking. It keeps every row, also one
that is written meanwhile, and works on a full or a fenced bucket. You can interrupt it and run it again.

A node that was away for longer than --older-than finds the deletes with an audit, which compares its rows with
the bucket's keys.
The delete markers of purges stay unless you give --include-purges, so that a revoked key stays revoked.
The command refuses a bucket with one replica and file storage, where a crash would bring deleted rows back.

It also refuses a bucket that denies purges, has sources or is a mirror with a filter, and a mirror whose origin it
would refuse. The exit code is then 1.

--older-than goes by the server's clock, and must be at least 4s. The command leaves fold's own keys, and the
expiry markers, which have a TTL. For a mirror, it removes each delete marker from the origin too.`,
		1, &f.json, func(ctx context.Context, args []string) error {
			f.bucket = args[0]
			if err := f.validate(); err != nil {
				return err
			}
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error {
				return setupError(p.compact(ctx, f, prog))
			})
		})
	c.Args = cli.Args(1, 1, "fold bucket compact NAME")

	c.Flags().DurationVar(&f.olderThan, "older-than", setup.DefaultMarkerAge,
		"remove only delete markers at least this old")
	c.Flags().BoolVar(&f.includePurges, "include-purges", false, "also remove the delete markers of purges")
	c.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "count the delete markers, and change nothing")
	f.serverFlags.add(c)
	f.commonFlags.add(c, time.Hour)
	return c
}

func (f *compactFlags) validate() error {
	if err := setup.ValidateName(f.bucket); err != nil {
		return cli.Usage("see fold bucket compact --help", "%w", err)
	}
	if f.olderThan < setup.LeastMarkerAge {
		return cli.Usage("give an age that outlasts an outage, such as --older-than 24h",
			"--older-than must be at least %v, so that running nodes get each delete marker; got %v",
			setup.LeastMarkerAge, f.olderThan)
	}
	return nil
}

func (p *program) compact(ctx context.Context, f *compactFlags, prog *progress) error {
	conn, js, err := f.dial(ctx, p.env)
	defer func() { _ = conn.Shutdown(context.WithoutCancel(ctx)) }()
	if err != nil {
		return err
	}

	prog.step("counting the delete markers")
	plan, err := setup.Of(js, f.bucket).PlanCompaction(ctx, setup.CompactOptions{
		OlderThan:     f.olderThan,
		IncludePurges: f.includePurges,
		Progress:      func(r setup.CompactReport) { prog.step(compactionStep(r)) },
	})
	if err != nil {
		return err
	}

	var summary strings.Builder
	printCompactionPlan(&summary, plan.Report, f.olderThan)

	changes := !f.dryRun && plan.Report.Markers > 0
	if changes {
		if err := p.confirm(ctx, &f.changeFlags, summary.String(), prog); err != nil {
			return err
		}

		prog.step("removing the delete markers")
		if err := plan.Do(ctx); err != nil {
			return err
		}
	}

	r := plan.Report
	p.Print(compactResult{r, f.dryRun}, func(w io.Writer) {
		if asked := changes && !f.yes; !asked {
			fmt.Fprint(w, summary.String())
		}
		if !changes {
			fmt.Fprintln(w, "Nothing was changed.")
			if r.Markers == 0 && r.NewerMarkers > 0 {
				fmt.Fprintf(w, "hint: if the bucket needs the room now, give a lower --older-than; "+
					"`fold bucket check %s` suggests one\n", f.bucket)
			}
			return
		}
		fmt.Fprintf(w, "Removed %s. The bucket went from %s to %s.\n",
			plural(r.Removed, "delete marker"), human.Bytes(r.BytesBefore), human.Bytes(r.BytesAfter))
	})
	return nil
}

// compactionStep says how far a compaction has come.
func compactionStep(r setup.CompactReport) string {
	if r.Removed == 0 {
		return fmt.Sprintf("counting the delete markers, %d found", r.Markers+r.NewerMarkers)
	}
	return fmt.Sprintf("removing the delete markers, %d of %d done", r.Removed, r.Markers)
}

func printCompactionPlan(w io.Writer, r setup.CompactReport, age time.Duration) {
	fmt.Fprintf(w, "Bucket %q has %s older than %s, and %d newer.\n",
		r.Bucket, plural(r.Markers, "delete marker"), setup.AgeFlag(age), r.NewerMarkers)
	if r.KeptPurgeMarkers > 0 {
		fmt.Fprintf(w, "It keeps %s, so that revoked keys stay revoked. To remove old ones too, add %s.\n",
			plural(r.KeptPurgeMarkers, "purge marker"), setup.PurgesFlag)
	}
	if r.Markers == 0 {
		return
	}

	for _, warning := range r.Warnings {
		fmt.Fprintf(w, "warning: %s\n", warning)
	}
}
