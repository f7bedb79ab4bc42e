package main

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/examples/routes/router"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestADomainHasOneTenant(t *testing.T) {
	t.Parallel()
	ctx, srv, red := t.Context(), natstest.New(t), origin("red")
	defer red.Close()
	nc, err := fold.Connect(ctx, srv.URL())
	testkit.Must(t, err)
	defer nc.Close()
	quiet, dir := slog.New(slog.DiscardHandler), t.TempDir()
	other, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, createBucket, fold.Logger(quiet)) // it writes no claims
	testkit.Must(t, err)
	defer other.Close()
	for _, domain := range []string{"unclaimed.example", "Capital.example", "127.0.0.1"} {
		_, err = other.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "zeta", Domain: domain})
		testkit.Must(t, err)
	}

	_, err = other.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "zeta", Domain: "broken.example"})
	testkit.Must(t, err)
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	broken := routesv1fold.RouteKey{Tenant: "zeta", Domain: "broken.example"}
	_, err = js.Publish(ctx, "$KV.edge."+broken.String(), []byte("\xff")) // routers go on serving the last good value
	testkit.Must(t, err)

	for _, step := range []struct {
		verb, tenant, domain string
		want                 error
	}{
		{"put", "zeta", "*", nil},
		{"put", "zeta", "shop.example", nil},
		{"put", "zeta", "shop.example", nil},
		{"put", "acme", "shop.example", errTaken},
		{"delete", "acme", "shop.example", nil},
		{"claim", "acme", "shop.example", errTaken},
		{"put", "acme", "unclaimed.example", errTaken},
		{"put", "zeta", "unclaimed.example", nil},
		{"put", "acme", "capital.example", errTaken},
		{"put", "acme", "broken.example", errTaken},
		{"put", "zeta", "::1", nil},
		{"put", "acme", "::1", errTaken},
		{"claim", "acme", "::ffff:127.0.0.1", errTaken},
		{"put", "zeta", "_a-.example", nil},
		{"claim", "acme", "*.acme.example", nil},
		{"put", "zeta", "a.b.acme.example", errTaken},
		{"put", "zeta", "*.b.acme.example", errTaken},
		{"put", "acme", "www.acme.example", nil},
		{"delete", "acme", "*.acme.example", nil},
		{"put", "zeta", "*.acme.example", nil},
		{"claim", "acme", "routeless.example", nil},
		{"put", "acme", "fixed.example", nil},
		{"delete", "acme", "Fixed.example.", nil},
		{"put", "zeta", "fixed.example", nil}, // so acme's route and claim are gone
		{"put", "zeta", "capital.example", nil},
		{"delete", "zeta", "capital.example", nil},
		{"put", "acme", "capital.example", nil}, // so both spellings are gone
	} {
		args := []string{step.verb, "--server", srv.URL(), step.tenant, step.domain}
		if step.verb == "put" {
			args = append(args, red.URL)
		}
		if _, err := command(t, args...); !errors.Is(err, step.want) {
			t.Errorf("%v: %v", step, err)
		}
	}

	var tenants sync.WaitGroup
	var winners atomic.Int32
	for i := range 8 {
		tenants.Go(func() {
			if _, err := command(t, "put", "--server", srv.URL(), fmt.Sprint("t", i), "race.example", red.URL); err == nil {
				winners.Add(1)
			}
		})
	}
	tenants.Wait()
	if winners.Load() != 1 {
		t.Errorf("%d tenants got one domain", winners.Load())
	}

	// The key of acme's route comes first, so the router would take it.
	_, err = other.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "Shop.example"})
	testkit.Must(t, err)
	testkit.Must(t, other.Close())
	r, err := router.Open(ctx, nc, dir, quiet) // an upgrade: the store was written without the table of claims
	testkit.Must(t, err)
	defer r.Close()
	answer := httptest.NewRecorder()
	r.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "http://routeless.example/", nil))
	if answer.Code != http.StatusNotFound {
		t.Errorf("zeta's wildcard answers for acme's domain: %q", answer.Body)
	}
	answer = httptest.NewRecorder()
	r.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "http://shop.example/", nil))
	if got := answer.Body.String(); got != "origin red: shop.example/\n" {
		t.Errorf("the answer for zeta's domain: %q", got)
	}
}
