package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
)

func (p *program) fenceVerb() *cobra.Command {
	var f clientFlags
	var clears bool
	c := &cobra.Command{
		Use:   "fence ADDR TOKEN|--clear",
		Short: "Install or rotate the fencing token, or clear it",
		Args:  cli.Args(1, 2, addrIs+", and a token or --clear"),
		RunE: func(c *cobra.Command, args []string) error {
			p.JSON = f.json
			token, err := tokenToInstall(c, args, clears)
			if err != nil {
				return err
			}
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			tail, err := cl.Fence(c.Context(), args[0], token)
			if err != nil && clears {
				return unknownHint(err, "clear the token again, unless another writer has taken over")
			}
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
	c.Flags().BoolVar(&clears, "clear", false, "clear the token, so that only writers without one can append")
	return c
}

// tokenToInstall returns the token in the arguments of nova fence, or "" for --clear. A missing or empty token is
// probably an unset shell variable, so it clears nothing.
func tokenToInstall(verb *cobra.Command, args []string, clears bool) (string, error) {
	hint := "give a token, or clear the installed one with " +
		strings.Replace(commandLine(verb, "fence", args[0]), "nova fence", "nova fence --clear", 1)
	switch hasToken := len(args) > 1; {
	case clears && hasToken:
		return "", cli.Usage("give only one of them", "a token conflicts with --clear")
	case clears:
		return "", nil
	case !hasToken:
		return "", cli.Usage(hint, "the token is missing")
	case args[1] == "":
		return "", cli.Usage(hint, "the token is empty")
	}
	return args[1], nil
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
