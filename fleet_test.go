package fold_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/fleet"
)

func TestJoinedNodesAreWaitedFor(t *testing.T) {
	s, ctx, dir := natstest.New(t), testkit.Context(t), t.TempDir()
	if _, err := fold.Open(ctx, nodetest.Connect(t, s), dir, naturalv1fold.Test, nodetest.Create, nodetest.Log(t), fold.Join("not a name", nil)); err == nil {
		t.Fatal("an invalid name has joined")
	}
	a := nodetest.Open(t, s, dir, fold.Join("a", nil))
	b := nodetest.Open(t, s, t.TempDir(), fold.Join("b", map[string]string{"region": "eu"}))
	for _, db := range []*nodetest.DB{a, b} { // Open can return before that
		testkit.Eventually(t, "the node has joined", func() bool { return !db.Status().Fleet.Heartbeat.IsZero() })
	}
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	nodes, err := fleet.Open(ctx, js, "test")
	testkit.Must(t, err)
	rev, err := a.Tables.Site.Put(ctx, nodetest.Shop)
	testkit.Must(t, err)
	report, err := nodes.Wait(ctx, rev, fleet.Where("region", "eu"))
	testkit.Must(t, err)
	if len(report.Applied) != 1 || report.Applied[0].Name != "b" {
		t.Errorf("report: %+v", report)
	}
	nodetest.WantShop(t, b, true)
}

func TestFleetNamesTheLeader(t *testing.T) {
	s, ctx := natstest.New(t), testkit.Context(t)
	for _, name := range []string{"a", "b"} {
		db := nodetest.Open(t, s, t.TempDir(), nodetest.Create, fold.Join(name, nil))
		go db.Elect(ctx, "dns", time.Minute, func(context.Context) error { return nil })
	}
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	fl, err := fleet.Open(ctx, js, "test")
	testkit.Must(t, err)
	testkit.Retry(t, func() error {
		nodes, err := fl.Nodes(ctx)
		testkit.Must(t, err)
		roles := map[string]int{}
		for _, n := range nodes {
			for _, e := range n.Elections {
				if e.Name == "dns" && e.HasLeader {
					roles[e.Role]++
				}
			}
		}
		if roles["leader"] != 1 || roles["standby"] != 1 {
			return fmt.Errorf("the roles are %v", roles)
		}
		return nil
	})
}
