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

const initUsage = `Usage: protoc-gen-fold init [--bucket NAME --table NAME] [DIR [MODULE]]

Writes a schema, a program and buf's files, and generates the code. It changes no existing file but go.mod and go.sum.

  --bucket NAME  the NATS bucket, such as flags
  --table NAME   its first table, such as Flag, which gets the fields name and value
  DIR            the project's directory (default .)
  MODULE         the Go module to make if DIR is in none (default example.com/ and DIR's name)

Without the two flags, it writes the tutorial's bucket edge and table Route.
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
	if err := scaffold.Init(context.Background(), dir, names, os.Stderr); err != nil {
		return fmt.Errorf("init: %w", err)
	}
	value := "hello"
	if names.Table == "" {
		value = "10.0.0.7:80"
	}
	_, err = fmt.Fprintf(out, `Next, start NATS, then write and read a row:
  nats-server -js -sd nats -a 127.0.0.1 -p 14222 &
  go run . %s
`, value)
	return err
}

// parseInit reads the arguments of init. Flags may come before or after the others.
func parseInit(args []string) (dir string, names scaffold.Names, err error) {
	flags := flag.NewFlagSet("init", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&names.Bucket, "bucket", "", "")
	flags.StringVar(&names.Table, "table", "", "")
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
