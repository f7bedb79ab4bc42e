package shop

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/client"
	pb "github.com/typedfold/fold/examples/ledger/gen/shop/v1"
	sf "github.com/typedfold/fold/examples/ledger/gen/shop/v1/shopv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/novatest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestEachMailIsSentByOneReplica(t *testing.T) {
	const addr, orders = "nova://test/shop", 10
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	url, stop, err := novatest.Start(ctx)
	c := testkit.Value(client.New(testkit.Value(url, err)))
	defer func() { testkit.Check(stop()) }()
	testkit.Check(c.CreateStream(ctx, addr, client.StreamConfig{}))
	s, o := sf.NewShopStream(c, addr), runtime.ProjectionOptions{Logger: slog.New(slog.DiscardHandler)}
	var replicas []*sf.ShopProjection
	for range 3 {
		p := testkit.Value(sf.ProjectShop(ctx, s, testkit.Value(logstore.Open(t.TempDir()+"/store", logstore.Options{Durability: logstore.None})), Apply, o))
		defer func() { testkit.Check(p.Close()) }()
		replicas = append(replicas, p)
	}
	onAll := func(f func(p *sf.ShopProjection)) {
		var wg sync.WaitGroup
		tail := runtime.Seq(testkit.Value(c.Tail(ctx, addr)).SeqNum)
		for _, p := range replicas {
			wg.Go(func() { testkit.Check(p.WaitApplied(ctx, tail)); f(p) })
		}
		wg.Wait()
	}
	onAll(func(p *sf.ShopProjection) {
		for i := range orders {
			testkit.Check(Order(ctx, p, fmt.Sprint(i), "a@example.com"))
		}
	})
	var sent atomic.Int64
	began, down := time.Now(), errors.New("the mail server is down")
	for _, step := range []struct {
		after time.Duration
		fails string
		sent  int64
	}{{0, "3", orders - 1}, {time.Second, "", orders - 1}, {2 * time.Minute, "", orders}, {time.Hour, "", orders}} {
		onAll(func(p *sf.ShopProjection) {
			err := SendMail(ctx, p, s, func() time.Time { return began.Add(step.after) }, func(m *pb.Mail) error {
				if m.Request == step.fails {
					return down
				}
				sent.Add(1)
				return nil
			})
			if err != nil && !errors.Is(err, down) {
				t.Error(err)
			}
		})
		if sent.Load() != step.sent {
			t.Errorf("after %v: %d mails, want %d", step.after, sent.Load(), step.sent)
		}
	}
	for _, step := range []struct {
		before time.Duration
		left   uint64
	}{{-time.Hour, orders}, {time.Hour, 0}} {
		onAll(func(p *sf.ShopProjection) { testkit.Check(Forget(ctx, p, s, began.Add(step.before))) })
		onAll(func(p *sf.ShopProjection) {
			if n := testkit.Value(p.Request.Count(ctx, sf.RequestAll())); n != step.left {
				t.Errorf("%d requests are left, want %d", n, step.left)
			}
		})
	}
}
