package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/rpcerr"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func numberedLines(count, size int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, "%*d\n", size, i)
	}
	return b.String()
}

func TestMatchingFitsTheDefaultMaxPayload(t *testing.T) {
	t.Parallel()
	served := start(t, nil, nil, "serve", "--listen", "127.0.0.1:0", "--nats", natstest.New(t).URL())
	served.logOnFailure(t)
	w := &world{env: map[string]string{"NOVA_SERVER": served.printed(t, `nova serves on (\S+)\n`)[1]}}
	in := numberedLines(40, 1<<16-nova.RecordBytes) // 16 of them count for exactly 1 MiB
	w.ok(t, "", "create", addr)
	w.ok(t, in, "append", addr, "--match-seq-num", "0")
	if got := w.ok(t, "", "read", addr); got != in {
		t.Errorf("read %d of %d bytes", len(got), len(in))
	}
}

// TestBehindAProxyThatBuffersAndLimits has a proxy like nginx with proxy_pass: HTTP/2 in front and HTTP/1.1 behind.
func TestBehindAProxyThatBuffersAndLimits(t *testing.T) {
	t.Parallel()
	const limit = 100_000
	w := serve(t)
	next := httputil.NewSingleHostReverseProxy(testkit.Value(url.Parse(w.env["NOVA_SERVER"])))
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(out http.ResponseWriter, q *http.Request) {
		body, err := io.ReadAll(q.Body)
		if len(body) > limit {
			http.Error(out, "<html>", http.StatusRequestEntityTooLarge)
		} else if err == nil {
			q.Body = io.NopCloser(bytes.NewReader(body))
			next.ServeHTTP(out, q)
		}
	}))
	web.Config.Protocols = new(http.Protocols)
	web.Config.Protocols.SetUnencryptedHTTP2(true)
	web.Start()
	defer web.Close()
	in := numberedLines(300, 1500)
	w.ok(t, "", "create", addr)
	w.ok(t, in, "append", addr, "--server", web.URL)
	w.ok(t, in, "append", addr, "--server", web.URL, "--match-seq-num", "300")
	f := w.fails(t, cli.ExitUsage, numberedLines(1, limit), "append", addr, "--server", web.URL)
	if f.Outcome != nova.NothingWritten || !strings.Contains(f.Error, "client_max_body_size") {
		t.Errorf("%+v", f)
	}
	if got := w.ok(t, "", "read", addr); got != in+in {
		t.Errorf("read %d of %d bytes", len(got), 2*len(in))
	}
}

func TestAppendOutlastsAServerThatSaysNothingWasWritten(t *testing.T) {
	t.Parallel()
	w := serve(t)
	next := httputil.NewSingleHostReverseProxy(testkit.Value(url.Parse(w.env["NOVA_SERVER"])))
	stopping := rpcerr.Encode(nova.NotWritten(errors.New("this node is shutting down")), "")
	var appends atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, q *http.Request) {
		if strings.HasSuffix(q.URL.Path, "/Append") && appends.Add(1)%2 == 0 {
			_, _ = io.Copy(io.Discard, q.Body)
			_ = connect.NewErrorWriter().Write(out, q, stopping)
			return
		}
		next.ServeHTTP(out, q)
	}))
	defer web.Close()
	in := numberedLines(2500, 10) // three batches
	w.ok(t, "", "create", addr)
	w.ok(t, in, "append", addr, "--server", web.URL, "--match-seq-num", "0")
	if got := w.ok(t, "", "read", addr); got != in || appends.Load() != 5 {
		t.Errorf("read %d of %d bytes after %d calls", len(got), len(in), appends.Load())
	}
}
