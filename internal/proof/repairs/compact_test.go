package repairs

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime/natskv"
)

// TestCompactionWithARunningAndAStoppedNode: the first revision passes the stopped node's cursor, unless an old row
// holds it.
func TestCompactionWithARunningAndAStoppedNode(t *testing.T) {
	for _, oldRow := range []bool{false, true} {
		t.Run(fmt.Sprint("old row ", oldRow), func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				l := rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{Storage: jetstream.MemoryStorage})
				if oldRow {
					l.Put(t, "long-lived", "1")
				}
				for i := range 5 {
					l.Put(t, fmt.Sprint("gone", i), "1")
				}
				l.Visit(t, "away", rig.StartOptions{})

				for i := range 5 {
					l.Del(t, fmt.Sprint("gone", i))
				}
				l.Put(t, "last", "1")
				running := l.Node(t, "running", rig.StartOptions{})
				l.CaughtUp(t, running)
				time.Sleep(2 * time.Minute)

				options := setup.CompactOptions{OlderThan: time.Minute}
				r, err := setup.Of(l.JS, "test").Compact(testkit.Context(t), options)
				if err != nil || r.Removed != 5 {
					t.Fatalf("got %+v, %v; want 5 markers removed", r, err)
				}

				away := l.Node(t, "away", rig.StartOptions{})
				for range 11 * 60 {
					time.Sleep(time.Second)
					if st := running.Fold.Status(); st.Owed != "" && !st.RoutineAudit {
						t.Fatalf("the running node suspects a purge: %+v", st)
					}
				}

				rig.WantRoute(t, away, "t", "gone0", "")
				l.WantTruth(t, away)
				l.WantTruth(t, running)
			})
		})
	}
}
