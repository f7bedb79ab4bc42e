package fold_test

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/fleet"
)

func TestJoinedNodesAreWaitedFor(t *testing.T) {
	s, ctx, dir := natstest.New(t), testkit.Context(t), t.TempDir()
	if _, err := fold.Open(ctx, connect(t, s), dir, naturalv1fold.Test, create, fold.Join("not a name", nil)); err == nil {
		t.Fatal("an invalid name has joined")
	}
	a := open(t, s, dir, fold.Join("a", nil))
	b := open(t, s, t.TempDir(), fold.Join("b", map[string]string{"region": "eu"}))
	js, err := jetstream.New(connect(t, s))
	testkit.Must(t, err)
	nodes, err := fleet.Open(ctx, js, "test")
	testkit.Must(t, err)
	rev, err := a.Tables.Site.Put(ctx, shop)
	testkit.Must(t, err)
	report, err := nodes.Wait(ctx, rev, fleet.Where("region", "eu"))
	testkit.Must(t, err)
	if len(report.Applied) != 1 || report.Applied[0].Name != "b" {
		t.Errorf("report: %+v", report)
	}
	wantShop(t, b, true)
}
