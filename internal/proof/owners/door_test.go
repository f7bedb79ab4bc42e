package owners

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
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
		session := testkit.Value(db.OpenSession(ctx, ttl, func(context.Context, *fold.Session) error {
			t.Error("the session was restored")
			return nil
		}))
		l.Set("note.a", `{"by":"","other":1}`)
		testkit.Value(db.With(session).Note.Mutate(ctx, ownedv1fold.NoteKey{ID: "a"}, func(n *ownedv1.Note, _ bool) (*ownedv1.Note, error) { return n, nil }))
		if got, want := string(testkit.Value(l.Get(ctx, "note.a")).Value), `{"by":"`+session.ID()+`","other":1}`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		row := &ownedv1.Note{Id: "b"}
		testkit.Value(db.With(session).Note.Put(ctx, row))
		if row.GetBy() != "" {
			t.Error("Put changed its argument")
		}
		synctest.Wait()
	})
}

func TestInFoldtest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, fleet := t.Context(), foldtest.Shared()
		edge, router := foldtest.Open(t, ownedv1fold.Tunnels, fleet), foldtest.Open(t, ownedv1fold.Tunnels, fleet)
		session := testkit.Value(edge.OpenSession(ctx, ttl, nil))
		testkit.Value(edge.With(session).Tunnel.Put(ctx, tunnel("a", 0)))
		time.Sleep(3 * ttl)
		key := ownedv1fold.TunnelKey{ID: "a0"}
		if row, _, err := router.Tables.Tunnel.Get(ctx, key); row.GetSession() != session.ID() {
			t.Fatalf("got %v, %v; want a row of session %s", row, err, session.ID())
		}
		testkit.Must(t, edge.Close())
		synctest.Wait()
		if _, ok, err := router.Tables.Tunnel.Get(ctx, key); ok || err != nil {
			t.Fatalf("the row is there after its owner has closed: %v, %v", ok, err)
		}

		a, b := foldtest.Open(t, ownedv1fold.Control, fleet), foldtest.Open(t, ownedv1fold.Control, fleet)
		first := testkit.Value(a.Campaign(ctx, ttl))
		time.AfterFunc(3*ttl, first.Resign)
		testkit.Value(b.With(testkit.Value(b.Campaign(ctx, ttl))).Policy.Put(ctx, &ownedv1.Policy{Id: "p"}))
		if _, err := a.With(first).Policy.Put(ctx, &ownedv1.Policy{Id: "p"}); !errors.Is(err, fold.ErrFencedOut) {
			t.Fatalf("a write of the old leader: %v", err)
		}
		_, err := a.Tables.Policy.Put(ctx, &ownedv1.Policy{Id: "p"})
		if !strings.Contains(fold.Hint(err), "term of Lead") {
			t.Fatalf("a write without a term: %v, with the hint %q", err, fold.Hint(err))
		}
	})
}

func named(name string) fold.Option { return func(c *fold.Config) { c.BucketName = name } }

func wantTunnel(t *testing.T, table ownedv1fold.TunnelTable, id string, want bool) {
	t.Helper()
	synctest.Wait()
	if _, ok, err := table.Get(t.Context(), ownedv1fold.TunnelKey{ID: id}); ok != want || err != nil {
		t.Fatalf("tunnel %s exists: %v, %v; want %v", id, ok, err, want)
	}
}

func TestSessionOfAnotherBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, fleet := t.Context(), foldtest.Shared()
		eu, us := foldtest.Open(t, ownedv1fold.Tunnels, fleet, named("eu")), foldtest.Open(t, ownedv1fold.Tunnels, fleet, named("us"))
		session := testkit.Value(eu.OpenSession(ctx, ttl, nil))
		testkit.Value(eu.With(session).Tunnel.Put(ctx, tunnel("a", 0)))
		if _, err := us.With(session).Tunnel.Put(ctx, tunnel("a", 0)); err == nil {
			t.Error("Put succeeded")
		}
		short, cancel := context.WithTimeout(ctx, ttl)
		defer cancel()
		if err := us.With(session).Tunnel.Delete(short, ownedv1fold.TunnelKey{ID: "a0"}); err == nil {
			t.Error("Delete succeeded")
		}
		wantTunnel(t, eu.Tables.Tunnel.TunnelTable, "a0", true)
	})
}

// The table keeps rows that expire, and no delete would follow.
func TestOwnedRowWithATTLIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, db := t.Context(), foldtest.Open(t, ownedv1fold.Tunnels, fold.CreateBucket(fold.BucketConfig{MarkerTTL: time.Minute}))
		_, err := db.With(testkit.Value(db.OpenSession(ctx, ttl, nil)), fold.WithTTL(time.Minute)).Tunnel.Put(ctx, tunnel("a", 0))
		wantRefusal(t, err, "on_age_out")
	})
}

func TestOneOfManyScopedCandidatesLeads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := foldtest.Open(t, ownedv1fold.Control, fold.Scope("policy.z"), named("renamed"))
		won := make(chan *fold.Term, 50)
		for range cap(won) {
			go func() {
				if term, err := db.Campaign(t.Context(), ttl); err == nil {
					won <- term
				}
			}()
		}
		for range 3 {
			term := wantWin(t, won, ttl)
			wantNoWin(t, won, 2*ttl)
			term.Resign()
		}
	})
}
