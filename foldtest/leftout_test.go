package foldtest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	owned "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
)

func TestOnlyADeleteThatIsSentFreesAUniqueValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, db := t.Context(), foldtest.Open(t, owned.Agents)
		join := func() owned.AgentReadWriter {
			s := testkit.Value(db.StartSession(time.Minute, func(context.Context, *fold.Session) error { return nil }))
			synctest.Wait()
			return db.With(s).Agent
		}
		rename := func(agents owned.AgentReadWriter) error {
			b := db.NewBatch()
			agents.DeleteIn(b, owned.AgentKey{Name: "old"})
			agents.CreateIn(b, &ownedv1.Agent{Name: "new", Address: "10.0.0.1"})
			return b.Commit(ctx)
		}

		owner, other := join(), join()
		testkit.Value(owner.Create(ctx, &ownedv1.Agent{Name: "old", Address: "10.0.0.1"}))
		if err := rename(other); !errors.Is(err, fold.ErrDuplicate) {
			t.Errorf("another session got %v, want ErrDuplicate", err)
		}
		if err := rename(owner); err != nil {
			t.Errorf("the row's own session got %v, want nil", err)
		}
	})
}
