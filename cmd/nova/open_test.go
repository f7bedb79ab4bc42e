package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func serveOn(t *testing.T, natsURL string, args ...string) *running {
	t.Helper()
	return start(t, nil, nil, append([]string{"serve", "--listen", "127.0.0.1:0", "--nats", natsURL}, args...)...)
}

func TestServeWaitsForNATS(t *testing.T) {
	t.Parallel()
	relay := natstest.NewRelay(t, natstest.New(t).Addr())
	relay.Set(natstest.Refusing)
	r := serveOn(t, relay.URL(), "--nats-wait=1h")
	r.reported(t, "nova: waiting for NATS")
	relay.Set(natstest.Carrying)
	w := &world{env: map[string]string{"NOVA_SERVER": r.printed(t, `nova serves on (\S+)\n`)[1]}}
	w.ok(t, "", "create", addr)
}

func TestASignalEndsTheWaitForNATS(t *testing.T) {
	t.Parallel()
	down := closedPort(t)
	r := serveOn(t, "nats://nova:secret@"+down, "--nats-wait=1h")
	r.reported(t, "nova: waiting for NATS")
	code, log := r.end(t), r.err.String()
	if code != cli.ExitOK || !strings.Contains(log, down) || strings.Contains(log, "secret") {
		t.Errorf("got code %d and %s; want 0, and the address without the password", code, log)
	}
}

func TestServeSaysWhyItCantUseNATS(t *testing.T) {
	t.Parallel()
	down, locked := "nats://"+closedPort(t), natstest.New(t, natstest.Options{User: "nova", Password: "secret"}).URL()
	for _, c := range []struct{ url, wait, want string }{
		{down, "0", "hint: check that NATS is running"},
		{down, "1ms", "waited 1ms for NATS"},
		{locked, "1h", "hint: check the credentials"},
	} {
		r := serveOn(t, c.url, "--nats-wait", c.wait)
		if r.wait(t) != cli.ExitUnreachable || !strings.Contains(r.err.String(), c.want) {
			t.Errorf("--nats-wait %s: got code %d and %s; want 3 and %q", c.wait, r.code, &r.err, c.want)
		}
	}
}

func TestAJSONLogHasNoPlainText(t *testing.T) {
	t.Parallel()
	served := serveOn(t, natstest.New(t).URL(), "--log-format=json")
	served.printed(t, `http://`)
	failed := serveOn(t, "nats://"+closedPort(t), "--log-format=json")
	failed.reported(t, "no servers")
	for _, r := range []*running{served, failed} {
		r.end(t)
		for line := range strings.Lines(r.out.String() + r.err.String()) {
			if !json.Valid([]byte(line)) {
				t.Errorf("got %q, want JSON", line)
			}
		}
	}
}
