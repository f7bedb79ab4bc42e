package fold_test

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/fleet"
)

func TestFleetNamesTheLeader(t *testing.T) {
	s, ctx := natstest.New(t), testkit.Context(t)
	for _, name := range []string{"a", "b"} {
		db := open(t, s, t.TempDir(), create, fold.Join(name, nil))
		go db.Elect(ctx, "dns", time.Minute, func(context.Context) error { return nil })
	}
	js, err := jetstream.New(connect(t, s))
	testkit.Must(t, err)
	fl, err := fleet.Open(ctx, js, "test")
	testkit.Must(t, err)
	for roles := map[string]int{}; roles["leader"] != 1 || roles["standby"] != 1; {
		nodes, err := fl.Nodes(ctx)
		if err != nil {
			t.Fatalf("roles %v: %v", roles, err)
		}
		clear(roles)
		for _, n := range nodes {
			for _, e := range n.Elections {
				if e.Name == "dns" && e.HasLeader {
					roles[e.Role]++
				}
			}
		}
	}
}
