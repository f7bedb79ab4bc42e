// Package cli holds what the fold and nova commands share: output, errors, exit codes and progress reports.
package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
)

// ProgressInterval is the time between two progress reports.
const ProgressInterval = 2 * time.Second

// Main runs a command with the process's arguments, and returns its exit code. The first signal cancels the context, and
// the second kills the process.
func Main(run func(context.Context, []string) int) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	signal.Ignore(syscall.SIGPIPE) // a closed output must not interrupt a server, a write or a cleanup
	return run(ctx, os.Args[1:])
}

// Program is one run of a command.
type Program struct {
	Stdout, Stderr io.Writer
	// Result buffers the command's output. Run escapes and prints it at the end, when no cleanup can fail anymore.
	Result *bytes.Buffer
	// JSON reports whether --json was given.
	JSON bool
	// Width is the number of columns of Stdout, or 0 if that is no terminal.
	Width int
	// AllowClosedPipe makes it a success if Stdout has no reader.
	AllowClosedPipe bool

	name string
}

// Run executes root and returns the exit code. If a subcommand fails, fail reports the error and chooses the code.
func (p *Program) Run(ctx context.Context, root *cobra.Command, args []string, fail func(*cobra.Command, error) int) (code int) {
	p.name, p.Result = root.Name(), new(bytes.Buffer)
	root.Version, root.SilenceErrors, root.SilenceUsage = version(), true, true
	root.CompletionOptions.HiddenDefaultCmd = true
	// Without these two, an unknown subcommand would only print the help.
	root.Args, root.RunE = cobra.NoArgs, func(c *cobra.Command, _ []string) error { return c.Help() }
	root.SetOut(p.Result)
	root.SetErr(p.Stderr)
	root.SetFlagErrorFunc(flagError)
	root.SetArgs(append([]string{}, args...)) // for nil, cobra would read os.Args
	if c, err := root.ExecuteContextC(ctx); err != nil {
		if c.HasSubCommands() && c.Flags().NArg() > 0 { // the error may also be about a flag of the verb that was meant
			err = unknownVerb(c)
		}
		p.JSON = p.JSON || asksForJSON(args)
		code = fail(c, err)
	}
	_, err := io.WriteString(p.Stdout, EscapeLines(p.Result.String()))
	if err == nil || p.AllowClosedPipe && errors.Is(err, syscall.EPIPE) {
		return code
	}
	fmt.Fprintf(p.Stderr, "%s: print: %v\n", p.name, err)
	return cmp.Or(code, ExitFailed)
}

// asksForJSON finds --json even if the flags could not be parsed.
func asksForJSON(args []string) bool {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	return slices.Contains(args, "--json") || slices.Contains(args, "--json=true")
}

// PrintJSON adds v to the result.
func (p *Program) PrintJSON(v any) {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	if err := e.Encode(v); err != nil {
		fmt.Fprintf(p.Stderr, "%s: print: %v\n", p.name, err)
	}
	p.Result.WriteString(EscapeJSON(b.String()))
}

// Print adds v to the result with --json, and otherwise what text writes.
func (p *Program) Print(v any, text func(io.Writer)) {
	if p.JSON {
		p.PrintJSON(v)
	} else {
		text(p.Result)
	}
}

// PrintError replaces the result by v with --json. Otherwise it prints the text and the hint to Stderr.
func (p *Program) PrintError(v any, text, hint string) {
	if p.JSON {
		p.Result.Reset()
		p.PrintJSON(v)
		return
	}
	if hint != "" {
		text += "\nhint: " + hint
	}
	fmt.Fprintf(p.Stderr, "%s: %s\n", p.name, EscapeLines(text))
}

// GivenEmpty reports whether a verb was given a flag with an empty value.
func GivenEmpty(verb *cobra.Command, flag string) bool {
	f := verb.Flags().Lookup(flag)
	return f != nil && f.Changed && f.Value.String() == ""
}

// Progress calls report with the elapsed time at each interval. After stop returns, report is not called again.
func Progress(interval time.Duration, report func(elapsed time.Duration)) (stop func()) {
	done, start := make(chan struct{}), time.Now()
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-tick:
				report(time.Since(start))
			case <-done:
				return
			}
		}
	})
	return func() { close(done); wg.Wait() }
}

// release is the version that `make release` sets through the linker.
var release string

func version() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "(devel)"
}
