package main

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/tables"
)

// tableFlags are the flags of the commands that read or write a schema's rows in a bucket.
type tableFlags struct {
	commonFlags
	serverFlags
	schema, bucket string
	showSecrets    bool
}

const schemaUsage = "`path` of a folder of proto files, or of an image " +
	"(default $FOLD_SCHEMA, or the buf workspace around this directory)"

func (f *tableFlags) add(c *cobra.Command, timeout time.Duration) {
	c.Flags().StringVar(&f.schema, "schema", "", schemaUsage)
	c.Flags().StringVar(&f.bucket, "bucket", "", "the bucket's `name` (default the one in the schema)")
	c.Flags().BoolVar(&f.emptyPutIsTombstone, "empty-put-is-tombstone", false, "read a put without bytes as a delete, for a bucket that slipstream writes to")
	f.serverFlags.add(c)
	f.commonFlags.add(c, timeout)
	c.PreRunE = func(c *cobra.Command, _ []string) error {
		for _, name := range []string{"schema", "bucket"} { // --bucket "$STAGING" must not fall back to production
			if flag := c.Flag(name); flag.Changed && flag.Value.String() == "" {
				return cli.Usage("give it a value, or leave it out", "--%s is empty", name)
			}
		}
		return nil
	}
}

// bucketOf returns the name of the table's bucket on the server.
func (f *tableFlags) bucketOf(t *tables.Table) string { return cmp.Or(f.bucket, t.Schema.Bucket) }

// loadSchema reads the schema that the flag or the environment names, or else that of the buf workspace.
func (p *program) loadSchema(ctx context.Context, f *tableFlags) (*tables.Schema, error) {
	path := cmp.Or(f.schema, p.env("FOLD_SCHEMA"))
	if path == "" {
		var found bool
		if path, found = tables.Workspace("."); !found {
			return nil, cli.Usage("give the folder of your proto files with --schema or FOLD_SCHEMA", "no schema: there is no buf.yaml in this directory or above it")
		}
	}
	s, err := tables.Load(ctx, path)
	if err != nil {
		return nil, err
	}
	return s, tables.RegisterForAny(s.Files)
}
