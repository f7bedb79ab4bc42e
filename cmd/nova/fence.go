package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
)

func (p *program) fenceVerb() *cobra.Command {
	var f clientFlags
	c := &cobra.Command{
		Use:   "fence ADDR [TOKEN]",
		Short: "Install or rotate the fencing token; without a token, clear it",
		Args:  cli.Args(1, 2, addrIs+", and optionally a token"),
		RunE: func(c *cobra.Command, args []string) error {
			token := ""
			if len(args) > 1 {
				if token = args[1]; token == "" { // probably an unset shell variable
					return cli.Usage("omit the argument to clear the installed token", "the token is empty")
				}
			}
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			tail, err := cl.Fence(c.Context(), args[0], token)
			if err != nil {
				return unknownHint(err, "fence again with the same token, unless another writer has taken over")
			}
			p.Print(struct {
				Addr         string   `json:"addr"`
				FencingToken string   `json:"fencing_token"`
				Tail         position `json:"tail"`
			}{args[0], token, positionOf(tail)}, func(w io.Writer) {
				if token == "" {
					fmt.Fprintf(w, "%s has no fencing token from %d on.\n", args[0], tail.SeqNum)
					return
				}
				fmt.Fprintf(w, "%s has the fencing token %q from %d on.\n", args[0], token, tail.SeqNum)
			})
			return nil
		},
	}
	f.add(c)
	return c
}

func (p *program) tokenVerb() *cobra.Command {
	var f clientFlags
	c := &cobra.Command{
		Use:   "token ADDR",
		Short: "Print the installed fencing token, or an empty line if there is none",
		Args:  cli.Args(1, 1, addrIs),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			token, err := cl.FencingToken(c.Context(), args[0])
			if err != nil {
				return err
			}
			p.Print(struct {
				Addr         string `json:"addr"`
				FencingToken string `json:"fencing_token"`
			}{args[0], token}, func(w io.Writer) { fmt.Fprintln(w, cli.Quote(token)) })
			return nil
		},
	}
	f.add(c)
	return c
}
