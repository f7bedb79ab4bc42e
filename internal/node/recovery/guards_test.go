package recovery

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/ahead"
	"github.com/typedfold/fold/internal/fold/shares"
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

func wantRefusal(t *testing.T, r *run, err error, want string) {
	t.Helper()
	if all := r.result.Obstacles; !errors.Is(err, errEnded) || len(all) != 1 || all[0].Reason != want {
		t.Errorf("got %v and the obstacles %+v, want a refusal for %s", err, all, want)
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
		r := &run{Config: Config{Operator: quietOperator{}}}
		for _, other := range slices.DeleteFunc(ForcibleReasons(), func(s string) bool { return s == c.reason }) {
			testkit.Must(t, r.Force.Set(other))
		}
		obstacles := fleetObstacles(c.risks, "edge")
		wantRefusal(t, r, r.overcome(obstacles), c.reason)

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
			r := &run{last: 20}
			r.division.Log = surveyed
			testkit.Must(t, r.checkLog(kv.LogInfo{Created: surveyed.Created, Last: 20}))
			wantRefusal(t, r, r.checkLog(log), "changed")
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

		r := &run{Config: Config{Bucket: b, Operator: quietOperator{}}, nodes: lackingNode{}}
		r.waited = map[string]bool{"n": true}
		log := testkit.Value(b.Info(ctx))
		testkit.Must(t, r.findAging(ctx, log))
		time.Sleep(2 * config.MaxAge) // on virtual time

		switched := shares.Survey{Log: log, Nodes: []shares.Node{{Name: "n", State: shares.Follows}}}
		wantRefusal(t, r, r.conclude(ctx, switched), "aged_out")
	})
}
