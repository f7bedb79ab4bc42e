package writes

import (
	"context"
	"log/slog"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	billingv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1"
	billing "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1/billingv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
)

func TestUpdateKeepsTheMembersOfOtherPrograms(t *testing.T) {
	t.Parallel()
	ctx, server := testkit.Context(t), natstest.New(t)
	alone := newTeller(t, testkit.Value(server.Connect()), 1)
	nc := testkit.Value(server.Connect())
	t.Cleanup(nc.Close)
	db := testkit.Value(fold.Open(ctx, nc, t.TempDir(), billing.Billing, fold.Logger(slog.New(slog.DiscardHandler))))
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	raw := testkit.Value(testkit.Value(jetstream.New(nc)).KeyValue(ctx, "billing"))

	type rev = fold.Rev[billing.AccountKey]
	account := &billingv1.Account{Id: "a", Apps: 2}
	updates := map[string]func(context.Context, rev) error{
		"a node's Update": func(ctx context.Context, at rev) error {
			return errOf(db.Tables.Account.Update(ctx, account, at))
		},
		"Update without a node": func(ctx context.Context, at rev) error {
			return errOf(alone.Update(ctx, account, at))
		},
		"a node's UpdateIn": func(ctx context.Context, at rev) error {
			b := db.NewBatch()
			db.Tables.Account.UpdateIn(b, account, at)
			return b.Commit(ctx)
		},
		"UpdateIn without a node": func(ctx context.Context, at rev) error {
			b := runtime.NewBatch(alone.bucket)
			alone.UpdateIn(b, account, at)
			return b.Commit(ctx)
		},
	}
	const whole = `{"apps":2,"balance":0,"id":"a","quota":0}`
	for name, update := range updates {
		for old, want := range map[string]string{
			`{"id":"a","team":"x","apps":1}`:      `{"id":"a","team":"x","apps":2}`,
			`{"id":"a","team":"x","apps":"many"}`: whole,
			`{"id":"b","team":"x","apps":1}`:      whole,
			`no JSON`:                             whole,
		} {
			seq := testkit.Value(raw.PutString(ctx, "account.a", old))
			testkit.Must(t, db.Sync(ctx))
			err := update(ctx, runtime.NewRev(billing.AccountKey{ID: "a"}, seq))
			if got := string(testkit.Value(raw.Get(ctx, "account.a")).Value()); err != nil || got != want {
				t.Errorf("%s of %s: got %s and the error %v, want %s", name, old, got, err, want)
			}
		}
	}
}
