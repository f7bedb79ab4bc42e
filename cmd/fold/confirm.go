package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/typedfold/fold/internal/cli"
)

// changeFlags are the flags of the commands that compare a store with its bucket, and then change one of them.
type changeFlags struct {
	bucketFlags
	bucket      string
	yes, dryRun bool
}

func (f *changeFlags) add(c *cobra.Command) {
	c.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "show what would change, and change nothing")
	c.Flags().StringVar(&f.bucket, "bucket", "", "the bucket's `name` (default the one recorded in the store)")
	c.Flags().BoolVar(&f.emptyPutIsTombstone, "empty-put-is-tombstone", false, "read a put without bytes as a delete, for a bucket that slipstream writes to")
	f.serverFlags.add(c)
	f.commonFlags.add(c, time.Hour)
}

// terminal returns f if it is a terminal, and otherwise nil.
func terminal(f *os.File) io.Reader {
	if term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}

// confirm shows a plan and returns nil if the user agrees to it.
func (p *program) confirm(ctx context.Context, f *changeFlags, plan string, prog *progress) error {
	if f.yes {
		return nil
	}
	if p.keyboard == nil {
		return cli.Usage("add --yes, or --dry-run to see what would change", "the change needs confirmation, and the input is not a terminal")
	}
	prog.paused.Store(true)
	defer prog.paused.Store(false)
	fmt.Fprintf(p.Stderr, "%sContinue? [y/N] ", cli.EscapeLines(plan))
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(p.keyboard).ReadString('\n') // the end of the input is a no
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case a := <-answer:
		if a == "y" || a == "yes" {
			return nil
		}
	case <-ctx.Done():
		fmt.Fprintln(p.Stderr)
	}
	return errors.New("not confirmed; nothing was changed")
}
