package foldtest_test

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
	owned "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
)

// writesWithoutASession returns each way to write the row with an ID, and no owner.
func writesWithoutASession(db *fold.DB[owned.TunnelsTables], id string) map[string]func(context.Context) error {
	table, key := db.Tables.Tunnel, owned.TunnelKey{ID: id}
	row := func() *ownedv1.Tunnel { return &ownedv1.Tunnel{Id: id, Node: "moved"} }
	return map[string]func(context.Context) error{
		"Put": func(ctx context.Context) error {
			_, err := table.Put(ctx, row())
			return err
		},
		"Mutate": func(ctx context.Context) error {
			_, err := table.Mutate(ctx, key, func(*ownedv1.Tunnel, bool) (*ownedv1.Tunnel, error) { return row(), nil })
			return err
		},
		"a batch": func(ctx context.Context) error {
			batch := db.NewBatch()
			table.PutIn(batch, row())
			return batch.Commit(ctx)
		},
		"a plan": func(ctx context.Context) error {
			_, err := testkit.Value(table.Plan(ctx, []*ownedv1.Tunnel{row()})).Apply(ctx)
			return err
		},
	}
}

func TestARowThatIsMeantForASessionNeedsItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, db := t.Context(), foldtest.Open(t, owned.Tunnels)
		table, web := db.Tables.Tunnel, owned.TunnelKey{ID: "web"}
		wantRefused := func(ctx context.Context, id string) {
			for how, write := range writesWithoutASession(db, id) {
				if how == "a plan" && id == "web" {
					continue // no plan changes a session's row
				}
				err := write(ctx)
				if !errors.Is(err, fold.ErrNoOwner) || !strings.Contains(fold.Hint(err), "db.With(session)") {
					t.Errorf("%s of %s: got %v (%s), want ErrNoOwner", how, id, err, fold.Hint(err))
				}
			}
		}
		registered := make(chan context.Context, 1)
		s := testkit.Value(db.StartSession(3*time.Second, func(ctx context.Context, s *fold.Session) error {
			wantRefused(ctx, "new")
			_, err := db.With(s).Tunnel.Put(ctx, &ownedv1.Tunnel{Id: "web"})
			registered <- ctx
			return err
		}))
		served := testkit.Receive(t, "the registration", registered)
		synctest.Wait()
		wantRefused(ctx, "web")
		if _, err := table.Create(ctx, &ownedv1.Tunnel{Id: "web"}); !errors.Is(err, fold.ErrConflict) {
			t.Errorf("Create: got %v, want a conflict", err)
		}

		// These keep the owner, or are meant to stay.
		testkit.Value(table.Mutate(ctx, web, func(row *ownedv1.Tunnel, _ bool) (*ownedv1.Tunnel, error) {
			row.Node = "moved"
			return row, nil
		}))
		testkit.Value(table.Put(served, &ownedv1.Tunnel{Id: "fixed"}))
		testkit.Must(t, db.With(s).Tunnel.Delete(ctx, web))
		testkit.Value(table.Put(ctx, &ownedv1.Tunnel{Id: "web"}))
		testkit.Must(t, s.Close(ctx))
		testkit.Must(t, db.Sync(ctx))
		if n := testkit.Value(table.Count(ctx, owned.TunnelAll())); n != 2 {
			t.Errorf("%d rows are left, want the two permanent ones", n)
		}
	})
}
