package foldstream_test

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
)

// holdsSessions is an HTTP client behind a proxy that never passes a session on.
type holdsSessions struct {
	http.Transport
	held atomic.Int64
}

func (h *holdsSessions) Do(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.URL.Path, "/AppendSession") {
		return h.RoundTrip(r)
	}
	h.held.Add(1)
	defer h.held.Add(-1)
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestDecideDoesNotWaitForASession(t *testing.T) {
	t.Parallel()
	w, link := newWorld(t), &holdsSessions{}
	defer link.CloseIdleConnections()
	c := testkit.Value(client.New(w.url, client.WithHTTPClient(link), client.WithTimeout(time.Hour)))
	p := w.project(tf.NewHitsStream(c, addr), t.TempDir(), 1)
	for range 3 {
		testkit.Value(p.Decide(testkit.Context(t), oneHit))
	}
	w.want(p, 3)
	testkit.Eventually(t, "a session is held", func() bool { return link.held.Load() > 0 })
	testkit.Check(p.Close())
	testkit.Eventually(t, "Close ends the session", func() bool { return link.held.Load() == 0 })
}
