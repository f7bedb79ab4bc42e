package writes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	billingv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1"
	billing "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1/billingv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// teller is a process that writes accounts.
type teller struct {
	billing.AccountWriter
	bucket *natskv.Bucket
	js     jetstream.JetStream
}

func newTeller(t *testing.T, nc *nats.Conn, replicas int, opts ...runtime.WriterOption) teller {
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))
	b := testkit.Value(natskv.Open(testkit.Context(t), js, "billing", natskv.BucketConfig{Replicas: replicas}))
	return teller{billing.NewAccountWriter(b, opts...), b, js}
}

// change reads some accounts in a transaction, and writes those that f returns.
func (w teller) change(ctx context.Context, ids []string, f func([]*billingv1.Account) []*billingv1.Account) error {
	return runtime.Transact(ctx, w.bucket, func(ctx context.Context, b *runtime.Batch) (err error) {
		accounts := make([]*billingv1.Account, len(ids))
		for i, id := range ids {
			if accounts[i], _, err = w.GetIn(ctx, b, billing.AccountKey{ID: id}); err != nil {
				return err
			}
		}
		for _, account := range f(accounts) {
			w.PutIn(b, account)
		}
		return nil
	})
}

// balances returns those of some accounts at one moment.
func (w teller) balances(ctx context.Context, ids ...string) (all []int64, _ error) {
	err := w.change(ctx, ids, func(accounts []*billingv1.Account) []*billingv1.Account {
		all = nil
		for _, account := range accounts {
			all = append(all, account.Balance)
		}
		return nil
	})
	return all, err
}

// withTellers runs a test with three processes, on one server and on a cluster, with and without a fence.
func withTellers(t *testing.T, test func(*testing.T, context.Context, []teller)) {
	t.Run("one replica", func(t *testing.T) {
		server := natstest.New(t)
		var tellers []teller
		for range 3 {
			tellers = append(tellers, newTeller(t, testkit.Value(server.Connect()), 1))
		}
		test(t, testkit.Context(t), tellers)
	})
	for _, token := range []string{"", "leader"} {
		t.Run(fmt.Sprintf("three replicas with the token %q", token), func(t *testing.T) {
			testkit.Long(t)
			t.Parallel()
			cluster := natstest.NewCluster(t, 3)
			var tellers []teller
			for i := range 3 {
				nc := testkit.Value(cluster.Connect(i))
				tellers = append(tellers, newTeller(t, nc, 3, runtime.WithFencingToken(token)))
			}
			if token != "" {
				testkit.Value(runtime.Fence(testkit.Context(t), tellers[0].bucket, token))
			}
			test(t, testkit.Context(t), tellers)
		})
	}
}

func TestTransfersKeepTheirSum(t *testing.T) {
	withTellers(t, func(t *testing.T, ctx context.Context, tellers []teller) {
		const callers, rounds = 9, 6
		ids := []string{"a", "b", "c"}
		var all sync.WaitGroup
		for i := range callers {
			w, pair := tellers[i%len(tellers)], []string{ids[i/3], ids[(i/3+1)%3]}
			all.Go(func() {
				for range rounds {
					err := w.change(ctx, pair, func(a []*billingv1.Account) []*billingv1.Account {
						a[0].Balance, a[1].Balance = a[0].Balance-int64(1+i/3), a[1].Balance+int64(1+i/3)
						return a
					})
					got, errRead := w.balances(ctx, ids...)
					if err := errors.Join(err, errRead); err != nil || got[0]+got[1]+got[2] != 0 {
						t.Errorf("got the balances %v (%v), want a sum of 0", got, err)
						return
					}
				}
			})
		}
		all.Wait()
		got, err := tellers[0].balances(ctx, ids...)
		if want := []int64{2 * 3 * rounds, -3 * rounds, -3 * rounds}; !slices.Equal(got, want) {
			t.Errorf("got the balances %v (%v), want %v", got, err, want)
		}
	})
}

func TestTransactionsThatWriteDifferentRowsKeepACommonLimit(t *testing.T) {
	withTellers(t, func(t *testing.T, ctx context.Context, tellers []teller) {
		for round := range 10 {
			ids := []string{fmt.Sprint("a", round), fmt.Sprint("b", round), fmt.Sprint("c", round)}
			var all sync.WaitGroup
			for i, w := range tellers {
				all.Go(func() {
					err := w.change(ctx, ids, func(a []*billingv1.Account) []*billingv1.Account {
						if a[0].Balance+a[1].Balance+a[2].Balance > 0 {
							return nil
						}
						a[i].Balance++
						return a[i : i+1]
					})
					if err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			if got := testkit.Value(tellers[0].balances(ctx, ids...)); got[0]+got[1]+got[2] != 1 {
				t.Fatalf("round %d: got the balances %v, want a sum of 1", round, got)
			}
		}
	})
}

// On a cluster, the checks of one row refuse each other while they are in flight.
func TestManyTransactionsShareARowWithoutRunningAgain(t *testing.T) {
	withTellers(t, func(t *testing.T, ctx context.Context, tellers []teller) {
		const callers, rounds = 32, 3
		testkit.Value(tellers[0].Put(ctx, &billingv1.Account{Id: "shared", Balance: 1}))
		var all sync.WaitGroup
		for i := range callers {
			all.Go(func() {
				w, own, calls := tellers[i%len(tellers)], fmt.Sprint("own", i), 0
				for range rounds {
					err := w.change(ctx, []string{"shared", own}, func(a []*billingv1.Account) []*billingv1.Account {
						calls++
						a[1].Balance += a[0].Balance
						return a[1:]
					})
					if err != nil {
						t.Error(err)
					}
				}
				if got, err := w.balances(ctx, own); err != nil || got[0] != rounds || calls != rounds {
					t.Errorf("got the balance %v (%v) after %d calls, want %d for both", got, err, calls, rounds)
				}
			})
		}
		all.Wait()
	})
}

func TestFormatOfChecks(t *testing.T) {
	ctx, w := testkit.Context(t), newTeller(t, testkit.Value(natstest.New(t).Connect()), 1)
	testkit.Value(w.Put(ctx, &billingv1.Account{Id: "read"}))
	writeLast := func(a []*billingv1.Account) []*billingv1.Account { return a[len(a)-1:] }
	testkit.Must(t, w.change(ctx, []string{"read", "absent", "written"}, writeLast))

	stream := testkit.Value(w.js.Stream(ctx, "KV_billing"))
	for i, want := range []map[string]string{
		{"Nats-Expected-Last-Subject-Sequence-Subject": "$KV.billing.account.read", "Fold-Batch": "1/3"},
		{"Nats-Expected-Last-Subject-Sequence-Subject": "$KV.billing.account.absent", "Fold-Batch": "2/3"},
	} {
		want["KV-Operation"], want["Nats-Expected-Last-Subject-Sequence"] = "DEL", fmt.Sprint(1-i)
		m, got := testkit.Value(stream.GetMsg(ctx, uint64(2+i))), map[string]string{}
		for name := range want {
			got[name] = m.Header.Get(name)
		}
		if subject := fmt.Sprint("$KV.billing._fold.check.", 1+i); m.Subject != subject || !maps.Equal(got, want) {
			t.Errorf("check %d: got %s with %v, want %s with %v", i, m.Subject, got, subject, want)
		}
	}

	many := make([]string, kv.MaxBatch+1)
	for i := range many {
		many[i] = fmt.Sprint("n", i)
	}
	if err := w.change(ctx, many, writeLast); !errors.As(err, new(*kv.BatchSizeError)) {
		t.Errorf("with %d rows: got %v, want a *BatchSizeError", len(many), err)
	}
	testkit.Must(t, w.change(ctx, many[1:], writeLast))
}

// Before 2.12.14 and 2.14.4, a server may skip one of two checks of absent keys that have the same length.
func TestServersCheckEachAbsentRowOrRefuse(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if !v.AtLeast(12) {
			return
		}
		t.Parallel()
		ctx := testkit.Context(t)
		w := newTeller(t, testkit.Value(natstest.Connect(natstest.NewProcess(t, v, "").URL())), 1)
		writeFirst := func(a []*billingv1.Account) []*billingv1.Account { return a[:1] }
		testkit.Must(t, w.change(ctx, []string{"a", "b", "cc"}, writeFirst))

		err := w.change(ctx, []string{"a", "b", "c"}, writeFirst)
		isAffected := v == natstest.V212 || v == natstest.V214
		if errors.Is(err, kv.ErrUnsupported) != isAffected || (err != nil && !isAffected) {
			t.Errorf("got %v, want a refusal: %t", err, isAffected)
		}
	})
}
