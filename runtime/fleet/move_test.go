package fleet

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// misplaced returns a world whose bucket is in files. Its roster is in memory, and lists the node cut-off.
func misplaced(t *testing.T) *world {
	w := newWorld(t, natskv.BucketConfig{Storage: jetstream.MemoryStorage})
	testkit.Must(t, w.Create(w.ctx))
	testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test"))
	w.create(natskv.BucketConfig{})
	testkit.Must(t, w.enter(entry{Name: "cut-off"}, false))
	return w
}

// The state before each request of the move is also what a kill at that point leaves.
func TestNoStepOfAMoveHidesANode(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := misplaced(t)
		refusals := 0
		mover := sidebucket.Of(w.js, "test", func(ctx context.Context, nc *nats.Conn, m *nats.Msg) (*nats.Msg, error) {
			testkit.Must(t, w.Create(ctx)) // as a running node does
			testkit.Must(t, w.enter(entry{Name: "running"}, false))
			switch entries, _, err := w.roster.read(ctx); {
			case errors.Is(err, sidebucket.ErrIncomplete):
				refusals++
			case len(entries) != 2:
				t.Errorf("before %s, the roster has %v: %v", m.Subject, entries, err)
			}
			return natsperm.Request(ctx, nc, m)
		})
		testkit.Must(t, mover.Fix(w.ctx, sidebucket.Roster))
		if got := w.listed(); refusals == 0 || !slices.Equal(got, []string{"cut-off", "running"}) {
			t.Errorf("after %d refusals, the roster has %v", refusals, got)
		}
	})
}

func TestWaitFailsAfterAnInterruptedMoveUntilItIsAccepted(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := misplaced(t)
		deleted := false
		mover := sidebucket.Of(w.js, "test", func(ctx context.Context, nc *nats.Conn, m *nats.Msg) (*nats.Msg, error) {
			if deleted {
				return nil, nats.ErrPermissionViolation // which is not retried
			}
			deleted = strings.Contains(m.Subject, "STREAM.DELETE")
			return natsperm.Request(ctx, nc, m)
		})
		if mover.Fix(w.ctx, sidebucket.Roster) == nil {
			t.Fatal("the move was not interrupted")
		}
		w.node("running", nodeConfig{})
		testkit.Eventually(t, "a wait names the move", func() bool {
			report, err := w.WaitAll(testkit.Within(t, time.Second))
			if err == nil {
				t.Fatalf("the wait succeeded with %v", report)
			}
			return errors.Is(err, sidebucket.ErrIncomplete)
		})
		testkit.Must(t, w.roster.set.AcceptRoster(w.ctx))
		_, err := w.WaitAll(w.ctx)
		testkit.Must(t, err)
	})
}

func TestARunningNodeRaisesTheRostersReplicas(t *testing.T) {
	t.Parallel()
	w := worldOn(t, natstest.NewCluster(t, 3).Servers[0], natskv.BucketConfig{Replicas: 1})
	w.node("a", nodeConfig{})
	data, err := w.js.Stream(w.ctx, "KV_test")
	testkit.Must(t, err)
	config := data.CachedInfo().Config
	config.Replicas = 3
	testkit.Eventually(t, "the bucket has three replicas", func() bool {
		// Real time: it limits one try, since a request during an election gets no answer.
		_, err := w.js.UpdateStream(testkit.Within(t, 5*time.Second), config)
		return err == nil
	})
	testkit.Eventually(t, "the roster has three replicas", func() bool {
		found, err := w.roster.set.Find(w.ctx, sidebucket.Roster)
		return err == nil && found.Info.Config.Replicas == 3 && len(found.Info.Cluster.Replicas) == 2 && found.Info.State.Msgs == 1
	})
}
