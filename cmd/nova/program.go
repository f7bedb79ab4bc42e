package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nova"
)

// program is one run of the command.
type program struct {
	cli.Program
	env           func(string) string
	in            io.Reader
	progressAfter time.Duration
	terminal      bool         // Stdout is a terminal
	interactive   bool         // in and Stderr are terminals
	errorLog      *slog.Logger // if set, it gets the error that ends the command
}

func (p *program) run(ctx context.Context, args []string) int {
	p.AllowClosedPipe = true
	return p.Run(ctx, p.root(), args, func(verb *cobra.Command, err error) int {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			err = fmt.Errorf("%w: %w", errInterrupted, err)
		}
		f, text := failureOf(err, codeOf(err)), err.Error()
		f.Hint = hintOf(verb, err)
		appendedNothing := errors.As(err, new(*partialError)) && f.Outcome == nova.NothingWritten
		switch {
		case f.Appended != nil:
			text += "\nbefore that: " + f.Appended.String()
		case appendedNothing && !strings.Contains(text, nova.TextNothingWas):
			text += "\nnothing was appended"
		}
		if f.InDoubt != nil {
			text += fmt.Sprintf("\nin doubt: %s of the input; no later line was stored", f.InDoubt)
		}
		if p.errorLog != nil {
			p.errorLog.Error("nova: exiting", "err", text, "hint", f.Hint, "code", f.Code)
		} else {
			p.PrintError(f, text, f.Hint)
		}
		return f.Code
	})
}

func (p *program) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "nova",
		Short: "Serve, append to, fence and read streams",
	}
	root.PersistentPreRunE = refuseContentAsPath
	root.AddCommand(p.serveVerb(), p.createVerb(), p.lsVerb(), p.describeVerb(), p.rmVerb(), p.trimVerb(),
		p.appendVerb(), p.fenceVerb(), p.tokenVerb(), p.readVerb(), p.tailVerb(), p.benchVerb())
	for _, verb := range root.Commands() {
		readDecimals(verb)
	}
	return root
}

// readDecimals makes the verb's numeric flags read 010 as ten. The flag library would take it for octal.
func readDecimals(verb *cobra.Command) {
	for name := range strings.FieldsSeq("match-seq-num seq-num tail-offset limit lines replicas max-bytes max-records batches per-batch size in-flight") {
		if f := verb.Flags().Lookup(name); f != nil {
			f.Value = decimal{f.Value}
		}
	}
}

type flagValue interface {
	String() string
	Set(string) error
	Type() string
}

type decimal struct{ flagValue }

func (d decimal) Set(text string) error {
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		text = strconv.FormatUint(n, 10)
	}
	return d.flagValue.Set(text)
}

// printError is a failed write to the standard output.
type printError struct{ err error }

func (e *printError) Error() string { return fmt.Sprintf("print: %v", e.err) }
func (e *printError) Unwrap() error { return e.err }

// within applies --timeout to a request.
func within(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d, &timeoutError{d})
}

// grace is how long a command waits for pending acknowledgments after a signal.
const grace = time.Second

// withGrace returns a context that ends the grace period after ctx does.
func withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	late, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	return late, func() { stop(); cancel() }
}

// timeoutError means that --timeout expired.
type timeoutError struct{ after time.Duration }

func (e *timeoutError) Error() string {
	return fmt.Sprintf("timed out after %v", e.after)
}
func (e *timeoutError) Unwrap() error { return context.DeadlineExceeded }

// errInterrupted means that a signal ended the command early.
var errInterrupted = errors.New("interrupted")

// refuseContentAsPath returns an error if a flag holds the content of a secret file. The error of opening it would print the secret.
func refuseContentAsPath(verb *cobra.Command, _ []string) error {
	for _, name := range []string{"auth", "cert", "key", "tls-cert", "tls-key", "creds", "nats-cert", "nats-key", "nats-nkey"} {
		if err := checkIsPath("--"+name, flagOf(verb, name)); err != nil {
			return err
		}
	}
	return nil
}

// checkIsPath returns an error if the value of a flag or a variable is the content of a secret file.
func checkIsPath(name, value string) error {
	if natsdial.IsContent(value) || strings.Contains(value, `"token"`) {
		return cli.Usage("save it in a file, and give the file's path", "%s holds the content of a file", name)
	}
	return nil
}
