package owners

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

const addr = "nova://test/elected"

// startNova runs a nova node. wrap, if not nil, stands before its handler.
func startNova(t *testing.T, natsURL string, o server.Options, wrap func(http.Handler) http.Handler) (url string) {
	o.Logger = testkit.Logger(t, "nova")
	s := testkit.Value(server.Open(testkit.Context(t), server.Config{URL: natsURL, Connect: []nats.Option{nats.DontRandomize(), nats.Timeout(testkit.Patience)}}, o))
	h := s.Handler()
	if wrap != nil {
		h = wrap(h)
	}
	web := httptest.NewServer(h)
	t.Cleanup(func() {
		web.Close()
		_ = s.Shutdown(testkit.Context(t)) // a node may fail to hand its streams over
	})
	return web.URL
}

func TestStreamCampaign(t *testing.T) {
	t.Parallel()
	ctx, log := testkit.Context(t), natstest.New(t)
	// One of the two nodes forwards to the other.
	a, b := testkit.Value(client.New(startNova(t, log.URL(), server.Options{}, nil))), testkit.Value(client.New(startNova(t, log.URL(), server.Options{}, nil)))
	if _, err := a.Campaign(ctx, addr, termTTL); !errors.Is(err, client.ErrNotFound) {
		t.Fatalf("a campaign for no stream: %v", err)
	}
	testkit.Must(t, a.CreateStream(ctx, addr, client.StreamConfig{}))
	write := func(token string) error {
		_, err := a.Presenting(token).Append(ctx, addr, client.Bodies(nil)...)
		return err
	}
	testkit.Value(a.Fence(ctx, addr, "gen-41"))
	old := "gen-41"
	for _, c := range []*client.Client{b, a, b} {
		ttl := 10 * time.Minute // only a resignation lets the next one win
		if old == "gen-41" {
			ttl = termTTL
		}
		term := testkit.Value(c.Campaign(ctx, addr, ttl))
		if err := write(old); !errors.Is(err, client.ErrFencedOut) {
			t.Fatalf("an append with the token before: %v", err)
		}
		testkit.Must(t, write(term.Token()))
		term.Resign()
		old = term.Token()
	}

	var term *client.Term
	retryAfterStalls(t, func() error {
		term = testkit.Value(b.Campaign(ctx, addr, 3*termTTL))
		wait, cancel := context.WithTimeout(ctx, 4*termTTL) // Real time: this timeout must expire.
		defer cancel()
		rival, err := a.Campaign(wait, addr, termTTL)
		if err == nil {
			rival.Resign()
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("a campaign against a live leader: %v", err)
		}
		return context.Cause(term.Context())
	})
	testkit.Value(a.Fence(ctx, addr, "hold"))
	<-term.Context().Done()
	if ctx.Err() != nil {
		t.Fatal("Fence did not end the term")
	}
	if _, err := a.Fence(ctx, addr, term.Token()); !errors.As(err, new(*client.InvalidError)) {
		t.Fatalf("Fence with an old term's token: %v", err)
	}
}

func TestStreamCampaignRefusals(t *testing.T) {
	t.Parallel()
	ctx, log := testkit.Context(t), natstest.New(t)
	older := startNova(t, log.URL(), server.Options{}, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			q.URL.Path = strings.Replace(q.URL.Path, "ElectionService", "UnknownService", 1)
			h.ServeHTTP(w, q)
		})
	})
	c := testkit.Value(client.New(older))
	testkit.Must(t, c.CreateStream(ctx, addr, client.StreamConfig{}))
	_, err := c.Campaign(ctx, addr, termTTL)
	if refused, ok := errors.AsType[*client.ServerError](err); !ok || !strings.Contains(refused.Message, "ElectionService") {
		t.Errorf("a campaign on an older server: %v", err)
	}

	grant := func(name string, verbs ...server.Verb) server.Grant {
		return server.Grant{Name: name, Token: strings.ReplaceAll(name, " ", "-") + "-has-a-long-random-text", Namespaces: map[string][]server.Verb{"test": verbs}}
	}
	may, mayNot := grant("may", server.VerbFence), grant("may not", server.VerbRead, server.VerbAppend)
	guarded := startNova(t, log.URL(), server.Options{Auth: testkit.Value(server.NewAuth(may, mayNot))}, nil)
	if _, err := testkit.Value(client.New(guarded, client.WithBearerToken(mayNot.Token))).Campaign(ctx, addr, termTTL); !errors.As(err, new(*client.ServerError)) {
		t.Errorf("a campaign without the verb fence: %v", err)
	}
	testkit.Value(testkit.Value(client.New(guarded, client.WithBearerToken(may.Token))).Campaign(ctx, addr, termTTL)).Resign()
}
