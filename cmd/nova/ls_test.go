package main

import (
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestAStreamWhoseServerIsDownIsListedAsUnavailable(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	c := natstest.NewProcesses(t, natstest.Newest, 3, "")
	nodes(t, c.URL(), 1)[0].ok(t, "", "create", "nova://demo/down")
	host := testkit.Value(c.Leader("NOVA=demo=down"))
	w := nodes(t, c[(slices.Index(c, host)+1)%3].URL(), 1)[0]
	host.Stop()

	get := func(path string) string {
		url := w.env["NOVA_SERVER"] + path
		q := testkit.Value(http.NewRequestWithContext(testkit.Context(t), http.MethodGet, url, nil))
		reply := testkit.Value(http.DefaultClient.Do(q))
		defer func() { _ = reply.Body.Close() }()
		return string(testkit.Value(io.ReadAll(reply.Body)))
	}

	holds(t, w.ok(t, "", "ls"), "nova://demo/down", "unavailable")
	holds(t, w.ok(t, "", "ls", "--json"), `"unavailable"`)
	holds(t, get("/v1/demo"), `"unavailable":true`)
}
