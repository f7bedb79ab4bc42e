package owners

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
)

func TestInFoldtest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, fleet := t.Context(), foldtest.Shared()
		edge, router := foldtest.Open(t, ownedv1fold.Tunnels, fleet), foldtest.Open(t, ownedv1fold.Tunnels, fleet)
		session := must(edge.OpenSession(ctx, ttl, nil))
		must(edge.With(session).Tunnel.Put(ctx, tunnel("a", 0)))
		time.Sleep(3 * ttl)
		key := ownedv1fold.TunnelKey{ID: "a0"}
		if row, _, err := router.Tables.Tunnel.Get(ctx, key); row.GetSession() != session.ID() {
			t.Fatalf("got %v, %v; want a row of session %s", row, err, session.ID())
		}
		check(t, edge.Close())
		synctest.Wait()
		if _, ok, err := router.Tables.Tunnel.Get(ctx, key); ok || err != nil {
			t.Fatalf("the row is there after its owner has closed: %v, %v", ok, err)
		}

		a, b := foldtest.Open(t, ownedv1fold.Control, fleet), foldtest.Open(t, ownedv1fold.Control, fleet)
		first := must(a.Campaign(ctx, ttl))
		time.AfterFunc(3*ttl, first.Resign)
		must(b.With(must(b.Campaign(ctx, ttl))).Policy.Put(ctx, &ownedv1.Policy{Id: "p"}))
		if _, err := a.With(first).Policy.Put(ctx, &ownedv1.Policy{Id: "p"}); !errors.Is(err, fold.ErrFencedOut) {
			t.Fatalf("a write of the old leader: %v", err)
		}
	})
}
