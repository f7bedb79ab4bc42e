package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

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

// unknownVerb returns the error for a command whose first argument is none of its verbs.
func unknownVerb(c *cobra.Command) error {
	word, hint := c.Flags().Arg(0), seeHelp(c)
	if verb := nearestVerb(c, word); verb != nil {
		hint = "did you mean " + verb.CommandPath() + "?"
	}
	return Usage(hint, "unknown command %q for %q", word, c.CommandPath())
}

var (
	// invalidDuration matches the error for a flag that takes a duration. Its groups are the value and the flag's name.
	invalidDuration = regexp.MustCompile(`^invalid argument "([^"]*)" for "[^"]*--([\w-]+)" flag: .*duration`)
	inDays          = regexp.MustCompile(`^(\d{1,4}(?:\.\d+)?)([dw])(.*)$`)
)

func flagError(c *cobra.Command, err error) error {
	hint := ""
	if parts := invalidDuration.FindStringSubmatch(err.Error()); parts != nil {
		hint = HintDays(parts[2], parts[1])
	}
	return Usage(cmp.Or(hint, seeHelp(c)), "%s", flagText(err))
}

// HintDays returns the hint for a flag whose value is in days or weeks, such as 30d. For any other value it returns "".
func HintDays(flag, value string) string {
	parts := inDays.FindStringSubmatch(value)
	if parts == nil {
		return ""
	}
	count, _ := time.ParseDuration(parts[1] + "h") // the pattern has checked it
	rest, err := time.ParseDuration(cmp.Or(parts[3], "0"))
	if err != nil {
		return ""
	}
	d := count*map[string]time.Duration{"d": 24, "w": 7 * 24}[parts[2]] + rest
	return fmt.Sprintf("the largest unit is the hour; use --%s %s", flag, strings.Replace(d.String(), "h0m0s", "h", 1))
}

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
