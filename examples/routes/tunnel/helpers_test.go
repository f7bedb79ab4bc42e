package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/typedfold/fold"
	ingressv1 "github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1"
	"github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1/ingressv1fold"
	"github.com/typedfold/fold/foldtest"
)

const (
	shop    = "shop.example"
	noAgent = "503 no agent is connected"
	noRoute = "404 no route for this host"

	// patience only keeps a broken test from hanging.
	patience = 2 * time.Minute
)

// A site is a router on a bucket in memory. It starts with a route for shop, whose token is "old".
type site struct {
	router
	db  *database
	url string
}

func newSite(t *testing.T) *site { return newSiteWith(t, func() {}) }

// newSiteWith calls beforeCommit between each call of the router's hook and its commit.
func newSiteWith(t *testing.T, beforeCommit func()) *site {
	s := new(site)
	afterHook := fold.Follow(func(context.Context, fold.Changes) error {
		beforeCommit()
		return nil
	}, ingressv1fold.RouteDesc)
	db, err := s.open(bounded(t), nil, t.TempDir(), "test", foldtest.Shared(), afterHook)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })

	s.db = db
	s.url = "http://" + listen(t, s.ServeHTTP)
	s.put(t, &ingressv1.Route{Host: shop, TokenSha256: hashOf("old")})
	return s
}

func (s *site) put(t *testing.T, route *ingressv1.Route) {
	t.Helper()
	_, err := s.db.Tables.Route.Put(bounded(t), route)
	must(t, err)
}

// connect opens one tunnel for shop, and waits until the router uses it.
func (s *site) connect(t *testing.T, token string, service http.HandlerFunc) *yamux.Session {
	t.Helper()
	return s.connectAgent(t, agent{router: s.url, host: shop, token: token, origin: listen(t, service)})
}

func (s *site) connectAgent(t *testing.T, a agent) *yamux.Session {
	t.Helper()
	before := s.tunnels.newest(a.host)
	session, err := a.dial(t.Context())
	must(t, err)
	go a.serve(t.Context(), session)
	eventually(t, "a new tunnel", func() bool { return s.tunnels.newest(a.host) != before })
	return session
}

func (s *site) expect(t *testing.T, host, want string) {
	t.Helper()
	if got := get(t, s.url, host); got != want {
		t.Errorf("%s answers %q, want %q", host, got, want)
	}
}

func (s *site) expectRefusal(t *testing.T, host, token, status string) {
	t.Helper()
	_, err := agent{router: s.url, host: host, token: token}.dial(t.Context())
	if err == nil || !strings.Contains(err.Error(), "answers "+status) {
		t.Fatalf("an agent for %s with the token %q gets %v, want %s", host, token, err, status)
	}
}

// listen serves until the test ends, and returns its address.
func listen(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = serverProtocols()
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func says(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
}

func send(t *testing.T, method, url, host string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(bounded(t), method, url, body)
	if err != nil {
		return nil, err
	}
	req.Host = host
	return (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
}

func get(t *testing.T, url, host string) string {
	return answer(send(t, http.MethodGet, url, host, nil))
}

// answer returns the status and the body, or the error.
func answer(resp *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(fmt.Sprintf("%d %s", resp.StatusCode, body))
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func receive[T any](t *testing.T, what string, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-time.After(patience):
		t.Fatal("still waiting for", what)
	}
	return v
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for ctx := bounded(t); !ok(); {
		if ctx.Err() != nil {
			t.Fatal("still waiting for", what)
		}
		time.Sleep(5 * time.Millisecond) // Real time: this only spaces the tries.
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
