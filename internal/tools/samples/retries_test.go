package samples_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/typedfold/fold"
	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	"github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// lateBucket holds its first update back, and reports an unknown outcome. That update lands just before or just after
// the second one.
type lateBucket struct {
	*kvtest.Log
	landsFirst bool
	held       func()
	stored     int
}

func (b *lateBucket) Update(
	ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions,
) (kv.Version, error) {
	value = slices.Clone(value)
	send := func() (kv.Version, error) {
		version, err := b.Log.Update(ctx, key, value, at, o)
		if err == nil {
			b.stored++
		}
		return version, err
	}
	switch {
	case b.held == nil:
		b.held = func() { _, _ = send() }
		return kv.Version{}, kv.ErrOutcomeUnknown
	case b.landsFirst:
		b.held()
	default:
		defer b.held()
	}
	return send()
}

func TestARepeatedUpdateOrMutateIsStoredOnce(t *testing.T) {
	errDone := errors.New("the request is done")
	addOnce := func(route *routesv1.Route, _ bool) (*routesv1.Route, error) {
		if strings.Contains(route.NodeId, "request-7") {
			return nil, errDone
		}
		route.Weight, route.NodeId = route.Weight+1, route.NodeId+"request-7"
		return route, nil
	}
	for _, verb := range []string{"Update", "Mutate"} {
		for _, landsFirst := range []bool{true, false} {
			ctx := testkit.Context(t)
			bucket := &lateBucket{Log: kvtest.NewLog(kvtest.Options{Bucket: "edge"}), landsFirst: landsFirst}
			routes := routesv1fold.NewRouteWriter(bucket)
			route := &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"}
			rev, err := routes.Put(ctx, route)
			testkit.Must(t, err)
			write := func() (err error) {
				if verb == "Update" {
					_, err = routes.Update(ctx, route, rev)
				} else {
					_, err = routes.Mutate(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}, addOnce)
				}
				return err
			}
			if err := write(); !errors.Is(err, fold.ErrOutcomeUnknown) {
				t.Fatalf("the first %s returned %v, want ErrOutcomeUnknown", verb, err)
			}
			err = write()
			refused := errors.Is(err, fold.ErrConflict) || errors.Is(err, errDone)
			if bucket.stored != 1 || refused != landsFirst {
				t.Errorf("%s, late attempt first: %v: %d attempts are stored, and the retry returned %v",
					verb, landsFirst, bucket.stored, err)
			}
		}
	}
}

func TestTheGuidesProjectionRestartsWhileNovaIsDown(t *testing.T) {
	testkit.Long(t)
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	url, stopNova := projectionsServer(ctx, nc.ConnectedUrl())
	stopNova = sync.OnceFunc(stopNova)
	defer stopNova()
	projectionsCreate(ctx, url)
	apply := func(tx *ledgerv1fold.LedgerTx, _ ledgerv1fold.LedgerRecord) error {
		return tx.Account.Put(&ledgerv1.Account{Id: 7, Cents: 40})
	}
	stream, p, err := projectionsOpen(ctx, url, dir, apply)
	testkit.Must(t, err)
	seq, err := stream.Append(ctx, &ledgerv1.Entry{Event: &ledgerv1.Entry_Deposit{Deposit: &ledgerv1.Deposit{}}})
	testkit.Must(t, err)
	testkit.Must(t, errors.Join(p.WaitApplied(ctx, seq), p.Close()))
	stopNova()

	hangUp := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	down := httptest.NewServer(http.HandlerFunc(hangUp))
	defer down.Close()
	_, p, err = projectionsOpen(ctx, down.URL, dir, apply)
	testkit.Must(t, err)
	defer func() { testkit.Must(t, p.Close()) }()
	account, _, err := p.Tables.Account.Get(ctx, ledgerv1fold.AccountKey{ID: 7})
	if account.GetCents() != 40 || err != nil {
		t.Fatalf("after the restart the account is %v, %v; want 40 cents", account, err)
	}
}
