package quickstart

import (
	"errors"
	"flag"
	"fmt"
)

// ParseArgs sets the flags of fs, and returns the other arguments. Unlike fs.Parse, it also reads flags that follow
// an argument. Everything after "--" is an argument.
func ParseArgs(fs *flag.FlagSet, words []string) (args []string, err error) {
	for {
		if err := fs.Parse(words); err != nil {
			return nil, err
		}
		rest := fs.Args()
		read := len(words) - len(rest)
		if len(rest) == 0 || read > 0 && words[read-1] == "--" {
			return append(args, rest...), nil
		}
		args, words = append(args, rest[0]), rest[1:]
	}
}

// ParseFlags sets the flags of a command that takes no arguments. It fails if there is one, or if --server is empty.
func ParseFlags(fs *flag.FlagSet, words []string) error {
	if err := fs.Parse(words); err != nil {
		return err
	}
	if fs.NArg() > 0 { // the error does not quote it, since it may be a URL with a password
		return fmt.Errorf("%s takes only flags, but got an argument; -h lists the flags", fs.Name())
	}

	var err error
	fs.Visit(func(f *flag.Flag) {
		if f.Name == "server" && f.Value.String() == "" { // usually an unset shell variable
			err = errors.New("--server is empty; pass a URL, or leave out the flag to run the demo")
		}
	})
	return err
}
