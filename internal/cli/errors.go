package cli

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// Exit codes of both commands. Each gives 4 a meaning of its own.
const (
	ExitOK          = 0
	ExitFailed      = 1
	ExitUsage       = 2
	ExitUnreachable = 3 // a server was unreachable, denied access or timed out
)

// Error is an error with an exit code and advice for the user.
type Error struct {
	Code   int
	Err    error
	Advice string
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// Hint returns e.Advice.
func (e *Error) Hint() string { return e.Advice }

// Usage returns an Error with ExitUsage.
func Usage(hint, format string, args ...any) error {
	return &Error{Code: ExitUsage, Err: fmt.Errorf(format, args...), Advice: hint}
}

// Args requires low to high arguments, which what describes.
func Args(low, high int, what string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) < low || len(args) > high {
			if len(args) == 1 {
				return Usage(seeHelp(c), "expected %s, got 1 argument", what)
			}
			return Usage(seeHelp(c), "expected %s, got %d arguments", what, len(args))
		}
		return nil
	}
}

func seeHelp(c *cobra.Command) string { return "see " + c.CommandPath() + " --help" }

// flagText returns the text of a flag error without strconv's function names, and without the value of a mistyped flag.
func flagText(err error) string {
	if text := err.Error(); strings.HasPrefix(text, "unknown shorthand flag") || strings.HasPrefix(text, "bad flag syntax") {
		text, _, _ = strings.Cut(text, "=") // as in -token=secret
		return text
	}
	bad := new(strconv.NumError)
	if !errors.As(err, &bad) {
		return err.Error()
	}
	why := "expected a non-negative whole number"
	switch {
	case bad.Func == "ParseBool":
		why = "expected true or false"
	case bad.Func == "ParseInt":
		why = "expected a whole number"
	case errors.Is(bad, strconv.ErrRange):
		why = "the number is too large"
	}
	return strings.Replace(err.Error(), bad.Error(), why, 1)
}
