package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/scaffold"
)

const initUsage = `Usage: protoc-gen-fold init [--bucket NAME --table NAME] [--template FILE] [DIR [MODULE]]
       protoc-gen-fold init --example NAME [DIR [MODULE]]

In a new directory, it writes a schema, a program and buf's files, and generates the code. With --example, they are a
copy of one of fold's examples, with its tests and a README. It overwrites no file.

In a repository that has buf files, it adds the plugin to go.mod, copies or renews fold/v1/options.proto, and prints the
lines to add to those files. It does not change them. It completes go.sum, lists the modules that fold has raised, and
compiles your code with them.

  --example NAME   tunnel (a small tunnel router), hashring (a hash ring) or flags (a feature flag service)
  --bucket NAME    the NATS bucket, such as flags
  --table NAME     its first table, such as Flag, which gets the fields name and value
  --template FILE  the buf template for the tables, as a path from DIR (default: the one that has protoc-gen-go)
  DIR              the project's directory (default .)
  MODULE           the Go module to make if DIR is in none (default example.com/ and DIR's name)

--bucket and --table are for a new directory. Without them, it writes the tutorial's bucket edge and table Route.
`

func initProject(args []string, out io.Writer) error {
	dir, names, err := parseInit(args)
	if errors.Is(err, flag.ErrHelp) {
		_, err := io.WriteString(out, initUsage)
		return err
	}
	if err != nil {
		return fmt.Errorf("init: %w; see init --help", err)
	}
	next, err := scaffold.Init(context.Background(), dir, names, os.Stderr)
	_, writeErr := io.WriteString(out, next)
	if err != nil {
		return fmt.Errorf("init: %w", err)
	}
	return writeErr
}

// parseInit reads the arguments of init. Flags may come before or after the others.
func parseInit(args []string) (dir string, names scaffold.Names, err error) {
	flags := flag.NewFlagSet("init", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&names.Example, "example", "", "")
	flags.StringVar(&names.Bucket, "bucket", "", "")
	flags.StringVar(&names.Table, "table", "", "")
	flags.StringVar(&names.Template, "template", "", "")
	for unset := []*string{&dir, &names.Module}; ; unset = unset[1:] {
		if err := flags.Parse(args); err != nil || flags.NArg() == 0 {
			return dir, names, err
		}
		if len(unset) == 0 {
			return dir, names, fmt.Errorf("unexpected argument %q", flags.Arg(0))
		}
		*unset[0], args = flags.Arg(0), flags.Args()[1:]
	}
}
