package main

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestAStreamWhoseServerIsDownIsListedAsUnavailable(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	c := natstest.NewProcesses(t, natstest.Newest, 3, "")
	nodes(t, c.URL(), 1)[0].ok(t, "", "create", "nova://demo/down", "--replicas", "1")
	host := testkit.Value(c.Leader("NOVA=demo=down"))
	survivor := c[(slices.Index(c, host)+1)%3]
	w := nodes(t, survivor.URL(), 1)[0]
	host.Stop()

	// Only the meta leader lists streams, and that may have been the stopped server.
	nc := testkit.Value(survivor.Connect())
	t.Cleanup(nc.Close)
	testkit.Eventually(t, "a meta leader lists the stream", func() bool {
		// Real time: it limits one try, since a request during an election gets no answer.
		reply, err := nc.Request("$JS.API.STREAM.NAMES", nil, 2*time.Second)
		return err == nil && strings.Contains(string(reply.Data), "NOVA=demo=down")
	})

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
