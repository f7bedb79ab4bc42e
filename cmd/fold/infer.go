package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/infer"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/sys/textin"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

type inferFlags struct {
	bucketFlags
	schema             infer.Options
	output, descriptor string
	messages           []string
	sample             int
	force, strict      bool
}

func (p *program) schemaVerb() *cobra.Command {
	const use = "infer --bucket NAME | FILE"
	f := &inferFlags{}
	c := p.verb(use, "Write a .proto file for the keys and values of a bucket",
		`Write a .proto file whose tables read an existing bucket, check it against a sample of the keys, and list those that
don't fit. The bucket is only read. The schema goes to stdout or --output, and the report to stderr.

FILE holds JSON lines such as {"key": "flag.shop.dark-mode", "value": {"enabled": true}}, or CSV with the columns key
and value. Use value_base64 for binary values, and - for stdin.`, 1, &f.json, func(ctx context.Context, args []string) error {
			return p.infer(ctx, f, args)
		})
	c.Args = cli.Args(0, 1, "fold schema "+use)
	flags := c.Flags()
	flags.StringVar(&f.schema.Bucket, "bucket", "", "`name` of the bucket to read; with FILE, only its name in the schema (default the file's)")
	flags.StringVar(&f.schema.Package, "package", "", "proto `package` (default BUCKET.v1)")
	flags.StringVar(&f.schema.GoPackage, "go-package", "", "Go import `path` (default the package's folder under gen, in the module of ./go.mod)")
	flags.StringArrayVar(&f.schema.Keys, "key", nil, "key `pattern` to use, such as 'route.{tenant}.{domain...}'; may be given more than once")
	flags.StringVar(&f.descriptor, "descriptor", "", ".proto `file` or FileDescriptorSet with the messages of binary values")
	flags.StringSliceVar(&f.messages, "message", nil, "`names` of the descriptor's messages to consider (default all)")
	flags.BoolVar(&f.schema.Typed, "typed", false, "keep the fields of JSON objects even if a few values of another kind then don't fit")
	flags.IntVar(&f.sample, "sample", infer.DefaultSample, "`number` of keys to check, besides unusual ones")
	flags.StringVarP(&f.output, "output", "o", "", "`file` to write instead of stdout")
	flags.BoolVar(&f.force, "force", false, "replace the output file if it exists")
	flags.BoolVar(&f.strict, "strict", false, "exit with 1 if a key does not fit")
	f.serverFlags.add(c)
	f.commonFlags.add(c, 30*time.Minute)

	schema := &cobra.Command{
		Use: "schema", Short: "Infer a schema from a bucket", Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	schema.AddCommand(c)
	return schema
}

var (
	moduleLine  = regexp.MustCompile(`(?m)^module\s+"?([-\w.~+/]+)`)
	notInBucket = regexp.MustCompile(`[^-\w]+`)
)

// complete checks the flags and fills in f.schema.
func (f *inferFlags) complete(ctx context.Context, args []string) (err error) {
	switch {
	case f.schema.Bucket == "" && len(args) == 0:
		return cli.Usage("give --bucket NAME, or a file of JSON lines", "there is nothing to read")
	case f.schema.Bucket == "" && args[0] == "-":
		return cli.Usage("add --bucket NAME", "the schema needs the bucket's name")
	case f.sample < 1:
		return cli.Usage("use a number such as 10000", "--sample must be positive, got %d", f.sample)
	case f.messages != nil && f.descriptor == "":
		return cli.Usage("add --descriptor FILE", "--message needs a descriptor")
	case f.schema.Bucket == "":
		f.schema.Bucket = notInBucket.ReplaceAllString(strings.TrimSuffix(filepath.Base(args[0]), filepath.Ext(args[0])), "_")
	}
	if err := f.schema.Validate(); err != nil {
		return cli.Usage("see fold schema infer --help", "%w", err)
	}
	if _, err := os.Stat(f.output); err == nil && !f.force {
		return cli.Usage("add --force to replace it", "%s exists", f.output)
	}
	mod, _ := os.ReadFile("go.mod") // optional
	if m := moduleLine.FindSubmatch(mod); m != nil {
		f.schema.Module = string(m[1])
	}
	if f.descriptor != "" {
		if f.schema.Messages, err = infer.LoadMessages(ctx, f.descriptor, f.messages); err != nil {
			return cli.Usage("buf build -o types.binpb writes a descriptor with all its imports", "%w", err)
		}
	}
	return nil
}

func (p *program) infer(ctx context.Context, f *inferFlags, args []string) error {
	if err := f.complete(ctx, args); err != nil {
		return err
	}
	sample := infer.NewSample(f.sample)
	if err := p.readSample(ctx, f, args, sample); err != nil {
		return err
	}
	r, err := infer.Infer(ctx, sample, f.schema)
	if err != nil {
		return err
	}
	if f.output != "" {
		if err := errors.Join(os.MkdirAll(filepath.Dir(f.output), 0o777), os.WriteFile(f.output, []byte(r.Proto), 0o666)); err != nil {
			return &cli.Error{Code: cli.ExitFailed, Err: err, Advice: "choose another --output"}
		}
	}
	switch {
	case f.json:
		p.PrintJSON(r)
	case f.output == "":
		// Not through p.Result, so that a terminal shows the report last. The schema has no control characters.
		if _, err := io.WriteString(p.Stdout, r.Proto); err != nil && !errors.Is(err, syscall.EPIPE) {
			return err
		}
		fmt.Fprintln(p.Stderr)
		fallthrough
	default:
		fmt.Fprint(p.Stderr, r.Report(cli.TerminalWidth(p.Stderr, p.env)))
	}
	if f.strict && len(r.Misfits) > 0 {
		return errReported
	}
	return nil
}

func (p *program) readSample(ctx context.Context, f *inferFlags, args []string, sample *infer.Sample) error {
	if len(args) == 1 {
		return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error {
			return sampleFile(ctx, args[0], prog, sample.Add)
		})
	}
	return p.onBucket(ctx, &f.bucketFlags, f.schema.Bucket, func(ctx context.Context, b *natskv.Bucket, prog *progress) error {
		prog.step("reading the bucket")
		for e, err := range b.Scan(ctx, kv.AllKeys()) {
			if err != nil {
				return err
			}
			prog.listed.Add(1)
			sample.Add(infer.Entry{Key: e.Key, Value: e.Value})
		}
		info, err := b.Info(ctx)
		f.schema.Expires = eviction.Of(info.Retention).Bounded()
		return err
	})
}

func sampleFile(ctx context.Context, path string, prog *progress, add func(infer.Entry)) (err error) {
	file := os.Stdin
	if path != "-" {
		if file, err = os.Open(path); errors.Is(err, fs.ErrNotExist) {
			return cli.Usage("to read a bucket, give --bucket NAME and no file", "%w", err)
		} else if err != nil {
			return err
		}
		defer func() { _ = file.Close() }()
	}
	prog.step("reading the file")
	err = infer.ReadFile(file, func(e infer.Entry) error {
		prog.rows.Add(1)
		add(e)
		return ctx.Err()
	})
	if errors.As(err, new(*textin.EncodingError)) {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if err != nil && ctx.Err() == nil {
		return &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("read %s: %w", path, err),
			Advice: `expected lines such as {"key": "flag.a", "value": {"enabled": true}}, or CSV with the columns key and value`}
	}
	return err
}
