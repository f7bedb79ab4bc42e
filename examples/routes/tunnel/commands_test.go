package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httputil"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold"
	ingressv1 "github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1"
	"github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1/ingressv1fold"
)

// output passes on each text that a command prints.
type output chan string

func (o output) Write(p []byte) (int, error) {
	o <- string(p)
	return len(p), nil
}

func (o output) routerURL(t *testing.T) string {
	return regexp.MustCompile(`http://\S+`).FindString(receive(t, "the router's URL", o))
}

// start runs a command until stop is called or the test ends.
func start(t *testing.T, args ...string) (out output, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	out = make(output, 1)
	ended := make(chan error, 1)
	go func() {
		ended <- run(ctx, args, out)
		close(out)
	}()
	stop = sync.OnceFunc(func() {
		cancel()
		must(t, receive(t, "the command's end", ended))
	})
	t.Cleanup(stop)
	return out, stop
}

func TestTheDemosFirstRequestWorksAtOnce(t *testing.T) {
	t.Parallel()
	out, _ := start(t)
	if got, want := get(t, out.routerURL(t), shop), "200 the service got shop.example/hello"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnAgentReturnsToARouterThatRestartsWithoutNATS(t *testing.T) {
	natsURL, stopNATS, err := startNATS(t.TempDir())
	must(t, err)
	t.Cleanup(stopNATS)
	putRoute(t, natsURL)

	// Each start of the router takes a free port. This proxy gives the agent one address for both.
	var current atomic.Value
	proxy := &httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) {
		p.Out.URL.Scheme, p.Out.URL.Host = "http", strings.TrimPrefix(current.Load().(string), "http://")
	}}
	front := "http://" + listen(t, proxy.ServeHTTP)
	served := func() bool { return get(t, front, shop) == "200 hello" }

	dir := t.TempDir()
	out, stopRouter := start(t, "router", "--server", natsURL, "--data", dir, "--listen", "127.0.0.1:0")
	current.Store(out.routerURL(t))
	t.Setenv("TUNNEL_TOKEN", "old")
	start(t, "agent", "--router", front, "--host", shop, "--origin", listen(t, says("hello")))
	eventually(t, "the agent", served)

	nothing := listen(t, http.NotFound) // neither a router nor NATS
	current.Store(nothing)
	stopRouter()
	stopNATS()
	out, _ = start(t, "router", "--server", "nats://"+nothing, "--data", dir, "--listen", "127.0.0.1:0")
	current.Store(out.routerURL(t))
	eventually(t, "the agent's return", served)
}

func putRoute(t *testing.T, natsURL string) {
	ctx := bounded(t)
	nc, err := fold.Connect(ctx, natsURL)
	must(t, err)
	defer nc.Close()
	db, err := fold.Open(ctx, nc, t.TempDir(), ingressv1fold.Ingress, fold.CreateBucket(fold.BucketConfig{}))
	must(t, err)
	defer db.Close()
	_, err = db.Tables.Route.Put(ctx, &ingressv1.Route{Host: shop, TokenSha256: hashOf("old")})
	must(t, err)
}

func TestWrongArguments(t *testing.T) {
	t.Setenv("TUNNEL_TOKEN", "")
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // nothing is to be started
	for args, want := range map[string]string{
		"serve":       "router --help",
		"agent extra": "only flags",
		"agent":       "TUNNEL_TOKEN",
	} {
		if err := run(ctx, strings.Fields(args), io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q in it", args, err, want)
		}
	}
}
