package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold"
	ingressv1 "github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1"
	"github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1/ingressv1fold"
)

func TestOnlyTheRoutesTokenAdmits(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.put(t, &ingressv1.Route{Host: "blog.example", TokenSha256: hashOf("blog")})
	s.put(t, &ingressv1.Route{Host: "no-hash.example"})
	s.put(t, &ingressv1.Route{Host: "empty-token.example", TokenSha256: hashOf("")})
	for _, token := range []string{"", "blog", hashOf("old")} {
		for _, host := range []string{shop, "no-hash.example", "empty-token.example"} {
			s.expectRefusal(t, host, token, "403")
		}
	}
	s.expectRefusal(t, "other.example", "old", "404")
	s.connect(t, "old", says("hello"))
	s.expect(t, "blog.example", noAgent)
}

// A revocation is a write that takes the token "old" away.
type revocation struct {
	write  func(context.Context, *database) error
	answer string // to a request afterwards
}

func eachRevocation(t *testing.T, test func(*testing.T, revocation)) {
	t.Parallel()
	key := ingressv1fold.RouteKey{Host: shop}
	change := func(ctx context.Context, db *database) error {
		_, err := db.Tables.Route.Put(ctx, &ingressv1.Route{Host: shop, TokenSha256: hashOf("new")})
		return err
	}
	remove := func(ctx context.Context, db *database) error { return db.Tables.Route.Delete(ctx, key) }
	purge := func(ctx context.Context, db *database) error { return db.Tables.Route.Delete(ctx, key, fold.Purge()) }

	t.Run("new token", func(t *testing.T) { test(t, revocation{change, noAgent}) })
	t.Run("delete", func(t *testing.T) { test(t, revocation{remove, noRoute}) })
	t.Run("purge", func(t *testing.T) { test(t, revocation{purge, noRoute}) })
}

func TestRevokingClosesEveryTunnel(t *testing.T) {
	eachRevocation(t, func(t *testing.T, r revocation) {
		s := newSite(t)
		body, ended := startStream(t, s)
		second := s.connect(t, "old", says("old"))

		must(t, r.write(bounded(t), s.db))
		s.expect(t, shop, r.answer)
		receive(t, "the end of the service's request", ended)
		receive(t, "the end of the second tunnel", second.CloseChan())
		if _, err := io.ReadAll(body); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("the stream ends with %v, want it broken off", err)
		}

		s.put(t, &ingressv1.Route{Host: shop, TokenSha256: hashOf("new")})
		s.expectRefusal(t, shop, "old", "403")
		s.connect(t, "new", says("new"))
		s.expect(t, shop, "200 new")
	})
}

// A pause holds another goroutine at one point, until the test resumes it or ends.
type pause struct {
	reached <-chan struct{}
	hold    func()
	resume  func()
}

func newPause(t *testing.T) pause {
	reached, reach := context.WithCancel(t.Context())
	resumed, resume := context.WithCancel(t.Context())
	hold := func() {
		reach()
		<-resumed.Done()
	}
	return pause{reached.Done(), hold, resume}
}

func TestReconnectingBetweenTheHookAndItsCommit(t *testing.T) {
	eachRevocation(t, func(t *testing.T, r revocation) {
		var revoking atomic.Bool
		commit := newPause(t)
		s := newSiteWith(t, func() {
			if revoking.Load() {
				commit.hold()
			}
		})
		session := s.connect(t, "old", says("old"))

		revoking.Store(true)
		written := make(chan error, 1)
		go func() { written <- r.write(t.Context(), s.db) }()
		receive(t, "the hook", commit.reached)
		receive(t, "the end of the tunnel", session.CloseChan())
		route, _, err := s.routes.Get(bounded(t), ingressv1fold.RouteKey{Host: shop})
		if route.GetTokenSha256() != hashOf("old") {
			t.Fatalf("before the commit, Get gives %v, want the old row: %v", route, err)
		}
		s.expectRefusal(t, shop, "old", "403")

		commit.resume()
		must(t, receive(t, "the write", written))
		s.expect(t, shop, r.answer)
	})
}

// slowUpgrade holds the router after it has checked a token.
type slowUpgrade struct {
	http.ResponseWriter
	pause
}

func (w slowUpgrade) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.hold()
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

func TestRevokingBetweenTheCheckAndTheUpgrade(t *testing.T) {
	eachRevocation(t, func(t *testing.T, r revocation) {
		s, checked := newSite(t), newPause(t)
		slow := listen(t, func(w http.ResponseWriter, req *http.Request) { s.ServeHTTP(slowUpgrade{w, checked}, req) })
		ended := make(chan error, 1)
		go func() {
			session, err := agent{router: "http://" + slow, host: shop, token: "old"}.dial(t.Context())
			if err == nil {
				<-session.CloseChan()
			}
			ended <- err
		}()
		receive(t, "the check of the token", checked.reached)
		must(t, r.write(bounded(t), s.db))
		checked.resume()
		must(t, receive(t, "the end of the tunnel", ended))
		s.expect(t, shop, r.answer)
	})
}
