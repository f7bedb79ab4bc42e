package foldtest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
)

func TestANodeThatLacksARowDoesNotTakeItsUniqueValue(t *testing.T) {
	service := func(tenant string) *lookedv1.Service {
		return &lookedv1.Service{Tenant: tenant, Id: 1, Zone: tenant, Aliases: []string{"v"}}
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, fleet, resumed := t.Context(), foldtest.Shared(), make(chan struct{})
		defer close(resumed)
		behind := foldtest.Open(t, looked.Test, fleet, fold.Follow(func(_ context.Context, c fold.Changes) error {
			if len(fold.Events(c, looked.ServiceDesc)) > 0 {
				<-resumed
			}
			return nil
		}, looked.ServiceDesc))
		scoped := foldtest.Open(t, looked.Test, fleet, fold.Scope(looked.ServiceByTenant("new").String()))
		testkit.Value(foldtest.Open(t, looked.Test, fleet).Tables.Service.Create(ctx, service("old")))

		for name, db := range map[string]*fold.DB[looked.TestTables]{"is behind": behind, "has a scope": scoped} {
			_, err := db.Tables.Service.Create(ctx, service("new"))
			b := db.NewBatch()
			db.Tables.Service.PutIn(b, service("new"))
			errBatch := b.Commit(ctx)
			if !errors.Is(err, fold.ErrDuplicate) || !errors.Is(errBatch, fold.ErrDuplicate) {
				t.Errorf("a node that %s got %v, and %v for a batch; want ErrDuplicate", name, err, errBatch)
			}
		}
		testkit.Value(scoped.Tables.Service.Put(ctx, service("old")))
	})
}
