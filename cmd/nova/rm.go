package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
)

func (p *program) rmVerb() *cobra.Command {
	var f clientFlags
	var yes bool
	c := &cobra.Command{
		Use:   "rm ADDR",
		Short: "Remove a stream and all its records",
		Args:  cli.Args(1, 1, addrIs),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			if p.interactive && !yes {
				if err := p.confirmRemoval(c.Context(), cl, args[0]); err != nil {
					return err
				}
			}
			if err := cl.DeleteStream(c.Context(), args[0]); err != nil {
				return unknownHint(err, "remove it again; if the stream is not found, it was removed")
			}
			p.Print(struct {
				Addr string `json:"addr"`
			}{args[0]}, func(w io.Writer) { fmt.Fprintf(w, "%s is removed.\n", args[0]) })
			return nil
		},
	}
	f.add(c)
	c.Flags().BoolVarP(&yes, "yes", "y", false, "don't ask; without a terminal, rm never asks")
	return c
}

// confirmRemoval returns nil if the user answers yes. It also asks about a stream that it can't describe, because a
// damaged stream must be removable, and a token may allow deleting but not reading.
func (p *program) confirmRemoval(ctx context.Context, cl *client.Client, addr string) error {
	content := "all its records"
	switch d, err := cl.DescribeStream(ctx, addr); {
	case err == nil:
		content = "its " + records(d.Tail.SeqNum-min(d.First.SeqNum, d.Tail.SeqNum))
	case errors.Is(err, client.ErrNotFound), errors.As(err, new(*client.InvalidError)), notSent(err), ctx.Err() != nil:
		return err
	}
	fmt.Fprintf(p.Stderr, "Remove %s and %s? This can't be undone. [y/N] ", cli.Cell(addr), content)
	answer := make(chan string, 1)
	go func() {
		lines := bufio.NewScanner(p.in)
		lines.Scan() // a failed read is a no
		answer <- strings.ToLower(strings.TrimSpace(lines.Text()))
	}()
	select {
	case a := <-answer:
		if a == "y" || a == "yes" {
			return nil
		}
		return &cli.Error{Code: cli.ExitFailed, Err: errors.New("nothing was removed"), Advice: "answer y, or pass --yes"}
	case <-ctx.Done():
		fmt.Fprintln(p.Stderr)
		return fmt.Errorf("nothing was removed: %w", ctx.Err())
	}
}
