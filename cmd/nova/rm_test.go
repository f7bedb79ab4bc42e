package main

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

// interrupting is an input at which the user presses Ctrl-C.
type interrupting struct {
	cancel func()
	end    <-chan struct{}
}

func (i interrupting) Read([]byte) (int, error) {
	i.cancel()
	<-i.end
	return 0, io.EOF
}

func TestRmAsksOnATerminal(t *testing.T) {
	t.Parallel()
	w := serve(t)
	rm := func(ctx context.Context, terminal bool, in io.Reader, args ...string) result {
		var out, errs output
		p := &program{env: func(name string) string { return w.env[name] }, in: in, interactive: terminal, Stdout: &out, Stderr: &errs}
		code := p.run(ctx, append([]string{"rm", addr}, args...))
		return result{code, out.String(), errs.String()}
	}
	exists := func() bool { return strings.Contains(w.ok(t, "", "ls"), addr) }
	if r := rm(testkit.Context(t), true, strings.NewReader("y\n")); r.code != cli.ExitFailed || strings.Contains(r.err, "[y/N]") {
		t.Errorf("a missing stream: %+v", r)
	}
	for _, c := range []struct {
		in, flags               string
		terminal, asks, removes bool
	}{
		{"y\n", "", true, true, true},
		{" YES\r\n", "", true, true, true},
		{"n\n", "--yes", true, false, true},
		{"n\n", "", false, false, true},
		{"n\n", "--json", true, true, false},
		{"\ny\n", "", true, true, false},
		{"yesterday\n", "", true, true, false},
		{"", "", true, true, false},
	} {
		if !exists() {
			w.ok(t, "", "create", addr, "--memory")
			w.ok(t, "a\nb\n", "append", addr)
		}
		r := rm(testkit.Context(t), c.terminal, strings.NewReader(c.in), strings.Fields(c.flags)...)
		if strings.Contains(r.err, addr+" and its 2 records?") != c.asks || exists() == c.removes || (r.code == cli.ExitOK) != c.removes {
			t.Errorf("%+v: %+v", c, r)
		}
	}
	ctx, cancel := context.WithCancel(testkit.Context(t))
	defer cancel()
	if r := rm(ctx, true, interrupting{cancel, t.Context().Done()}); r.code != cli.ExitFailed || !exists() {
		t.Errorf("Ctrl-C: %+v", r)
	}
}
