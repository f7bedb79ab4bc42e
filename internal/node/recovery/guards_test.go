package recovery

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/recovery/ahead"
	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// cmd/fold has the tests of the guards that need a fleet.

// quietOperator has only the methods that print.
type quietOperator struct{ Operator }

func (quietOperator) Step(string)        {}
func (quietOperator) Overrides(Obstacle) {}

func wantRefusal(t *testing.T, err error, want string) {
	t.Helper()
	if e, ok := errors.AsType[*refusal](err); !ok || len(e.obstacles) != 1 || e.obstacles[0].Reason != want {
		t.Errorf("got %v, want a refusal for %s", err, want)
	}
}

func TestEachRiskOfTheFleetNeedsItsOwnName(t *testing.T) {
	node, name := []shares.Node{{Name: "n"}}, []string{"n"}
	for _, c := range []struct {
		reason string
		risks  shares.Risks
	}{
		{"missing_nodes", shares.Risks{Missing: node}},
		{"missing_nodes", shares.Risks{Gone: name}},
		{"missing_nodes", shares.Risks{Aged: name}},
		{"undecided_nodes", shares.Risks{Undecided: node}},
		{"unwritable_nodes", shares.Risks{Unwritable: node}},
		{"unconfirmed_rows", shares.Risks{Incomplete: node}},
		{"older_store", shares.Risks{Late: node}},
	} {
		r := &run{Operator: quietOperator{}}
		for _, other := range slices.DeleteFunc(ForcibleReasons(), func(s string) bool { return s == c.reason }) {
			testkit.Must(t, r.Force.Set(other))
		}
		obstacles := fleetObstacles(c.risks, "edge")
		wantRefusal(t, r.overcome(obstacles), c.reason)

		for _, flag := range []string{c.reason, "true"} {
			r.Force = Force{}
			testkit.Must(t, r.Force.Set(flag))
			if err := r.overcome(obstacles); err != nil {
				t.Errorf("--force=%s does not override %s", flag, c.reason)
			}
		}
	}
}

func TestARunNoticesAnotherLoss(t *testing.T) {
	surveyed := kv.LogInfo{Created: time.Unix(100, 0), Last: 10}
	for name, log := range map[string]kv.LogInfo{
		"re-created":        {Created: time.Unix(200, 0), Last: 30},
		"before its writes": {Created: surveyed.Created, Last: 19},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Must(t, checkNotLostAgain(kv.LogInfo{Created: surveyed.Created, Last: 20}, surveyed, 20))
			wantRefusal(t, checkNotLostAgain(log, surveyed, 20), "changed")
		})
	}
}

// lackingNode is a fleet of one node that keeps evicted rows, and has none.
type lackingNode struct{ ahead.Asker }

func (lackingNode) Served(_ context.Context, keys []string, _ []shares.Node) ([][]shares.Served, error) {
	return slices.Repeat([][]shares.Served{{{HasTable: true, Keeps: true}}}, len(keys)), nil
}

func TestARowThatAgesOutBeforeTheSwitchIsNoSuccess(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, nc := testkit.Within(t, time.Hour), testkit.Value(natstest.New(t).Connect())
		defer nc.Close()
		config := natskv.BucketConfig{MaxAge: time.Minute}
		b := testkit.Value(natskv.Open(ctx, testkit.Value(jetstream.New(nc)), "edge", config))
		testkit.Value(b.Put(ctx, "a", []byte("1"), kv.PutOptions{}))

		r := &run{Bucket: b, Operator: quietOperator{}, nodes: lackingNode{}}
		r.waited = map[string]bool{"n": true}
		log := testkit.Value(b.Info(ctx))
		testkit.Must(t, r.findAging(ctx, log))
		time.Sleep(2 * config.MaxAge) // on virtual time

		switched := shares.Survey{Log: log, Nodes: []shares.Node{{Name: "n", State: shares.Follows}}}
		wantRefusal(t, r.conclude(ctx, switched), "aged_out")
	})
}
