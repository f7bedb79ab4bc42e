package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"regexp"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// exitSuperseded is the exit code for an artifact that was not published because a newer one exists, and for a
// write that was overwritten.
const exitSuperseded = 4

// program is one run of the command.
type program struct {
	cli.Program
	env           func(string) string
	progressAfter time.Duration
	stdin         io.Reader
	// keyboard is the standard input if it is a terminal, and screen reports whether the standard output is one.
	keyboard io.Reader
	screen   bool
	// running is the verb, once its flags are parsed.
	running *cobra.Command
}

// errReported exits with cli.ExitFailed, or the code of a cli.Error around it, after the command has printed the reason.
var errReported = errors.New("already reported")

// errSuperseded exits with exitSuperseded after the command has printed the result.
var errSuperseded = errors.New("superseded")

func (p *program) run(ctx context.Context, args []string) int {
	p.AllowClosedPipe = true
	return p.Run(bucket.ShortLived(ctx), p.root(), args, p.fail)
}

func (p *program) root() *cobra.Command {
	root := &cobra.Command{Use: "fold", Long: overview}
	root.PersistentPreRunE = func(c *cobra.Command, _ []string) error {
		p.running = c
		if err := p.checkEmptyFlags(); err != nil {
			return err
		}
		p.warnOfOverriddenContext()
		return nil
	}
	p.addVerbs(root)
	return root
}

// codeOf returns the exit code for an error.
func codeOf(err error) int {
	var coded *cli.Error
	switch {
	case errors.As(err, &coded):
		return coded.Code
	case isUnreachable(err):
		return cli.ExitUnreachable
	}
	return cli.ExitFailed
}

// isUnreachable reports whether NATS, JetStream or an object store was unavailable, denied access or timed out.
func isUnreachable(err error) bool {
	for _, e := range []error{natskv.ErrNotConnected, nats.ErrNoServers, nats.ErrNoResponders, nats.ErrTimeout, nats.ErrAuthorization,
		nats.ErrPermissionViolation, nats.ErrConnectionClosed, nats.ErrDisconnected, context.DeadlineExceeded, objects.ErrUnavailable, objects.ErrDenied} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

var loginInURL = regexp.MustCompile(`\b(nats|tls|wss?)://[^\s/"]+@`)

// hideLogins removes the credentials from a server's URL that was given in place of another argument.
func hideLogins(text string) string { return loginInURL.ReplaceAllString(text, "$1://***@") }

// fail prints an error and returns its exit code.
func (p *program) fail(_ *cobra.Command, err error) int {
	switch {
	case errors.Is(err, errReported):
		return codeOf(err)
	case errors.Is(err, errSuperseded):
		return exitSuperseded
	}
	err = fileowner.Explain(err)
	hint := ""
	var h interface{ Hint() string }
	if errors.As(err, &h) {
		hint = p.directAll(h.Hint())
	}
	if denied, ok := errors.AsType[*fileowner.DeniedError](err); ok { // the errors around it guess at other causes
		hint = denied.Hint()
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		hint = cmp.Or(hint, "run it as the user who owns the files, or on a copy; fold export needs write access to the store")
	}
	code, outcome := codeOf(err), ""
	if errors.Is(err, kv.ErrOutcomeUnknown) {
		outcome = "unknown"
	}
	text, hint := hideLogins(p.directAll(err.Error())), hideLogins(hint)
	p.PrintError(struct {
		Error   string `json:"error"`
		Hint    string `json:"hint,omitempty"`
		Code    int    `json:"code"`
		Outcome string `json:"outcome,omitempty"`
	}{text, hint, code, outcome}, text, hint)
	return code
}
