package owners

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime/kv"
)

func TestSessionKeepsWhatTheSchemaLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), newLog("tunnels")
		db := foldtest.Open(t, ownedv1fold.Tunnels, func(c *fold.Config) {
			c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return l, nil }
		})
		session := must(db.OpenSession(ctx, ttl, func(context.Context, *fold.Session) error {
			t.Error("the session was restored")
			return nil
		}))
		l.Set("note.a", `{"by":"","other":1}`)
		must(db.With(session).Note.Mutate(ctx, ownedv1fold.NoteKey{ID: "a"}, func(n *ownedv1.Note, _ bool) (*ownedv1.Note, error) { return n, nil }))
		if got, want := string(must(l.Get(ctx, "note.a")).Value), `{"by":"`+session.ID()+`","other":1}`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		row := &ownedv1.Note{Id: "b"}
		if must(db.With(session).Note.Put(ctx, row)); row.GetBy() != "" {
			t.Error("Put changed its argument")
		}
		synctest.Wait()
	})
}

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
