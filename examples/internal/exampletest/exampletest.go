// Package exampletest has helpers for the examples' tests.
package exampletest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// Output collects a running command's output.
type Output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// Command is an example command that runs until it is stopped.
type Command struct {
	Stdout, Stderr Output

	stop  func()
	ended chan struct{}
	err   error
}

// Start runs a command until End, or the test's end.
func Start(tb testing.TB, run func(ctx context.Context, stdout, stderr io.Writer) error) *Command {
	ctx, cancel := context.WithCancel(tb.Context())
	c := &Command{stop: cancel, ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		c.err = run(ctx, &c.Stdout, &c.Stderr)
	}()
	tb.Cleanup(cancel)
	return c
}

// Printed waits until stdout matches re and returns the submatches.
func (c *Command) Printed(tb testing.TB, re *regexp.Regexp) (match []string) {
	tb.Helper()
	testkit.Eventually(tb, "printed "+re.String(), func() bool {
		if c.hasEnded() {
			tb.Fatalf("the command ended: %v\n%s\n%s", c.err, &c.Stdout, &c.Stderr)
		}
		match = re.FindStringSubmatch(c.Stdout.String())
		return match != nil
	})
	return match
}

func (c *Command) hasEnded() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// Stop asks the command to end, as a signal does.
func (c *Command) Stop() { c.stop() }

// End stops the command and returns its error.
func (c *Command) End(tb testing.TB) error {
	tb.Helper()
	c.stop()
	if testkit.Poll(testkit.Context(tb), c.hasEnded) != nil {
		tb.Fatalf("the command still runs after it was asked to end\n%s", &c.Stderr)
	}
	return c.err
}

// Fetch sends a GET request. A nonempty host sets the Host header.
func Fetch(tb testing.TB, url, host string) (code int, body string) {
	tb.Helper()
	req, err := http.NewRequestWithContext(testkit.Context(tb), http.MethodGet, url, nil)
	if err != nil {
		tb.Fatal(err)
	}
	if host != "" {
		req.Host = host
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		tb.Fatal(err)
	}
	b, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		tb.Fatal(err)
	}
	return resp.StatusCode, strings.TrimSpace(string(b))
}

// HangsUp returns the address of a listener that closes each connection at once.
func HangsUp(tb testing.TB) string {
	tb.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_ = c.Close()
		}
	}()
	return l.Addr().String()
}
