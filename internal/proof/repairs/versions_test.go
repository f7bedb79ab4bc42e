package repairs

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// A fold is stopped while a row is deleted and the log loses the marker. It repairs itself on its next start.
func TestServersRepairAFold(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		for replicas, url := range map[int]string{1: natstest.NewProcess(t, v, "").URL(), 3: natstest.NewProcesses(t, v, 3, "").URL()} {
			t.Run(fmt.Sprint("R", replicas), func(t *testing.T) {
				l := &rig.Live{Backend: rig.Backends[0], Dir: t.TempDir(), JS: rig.Connect(t, url, natskv.ConnectOptions{})}
				l.Bucket = rig.OpenBucket(t, l.JS, natskv.BucketConfig{Replicas: replicas})
				l.Put(t, "gone", "1")
				l.Put(t, "kept", "1")
				l.Visit(t, "node", rig.StartOptions{})
				l.Del(t, "gone")
				if err := l.Stream(t).Purge(testkit.Context(t), jetstream.WithPurgeSequence(l.Put(t, "kept", "2"))); err != nil {
					t.Fatal(err)
				}
				r := newReports()
				tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Events: r.events()}})
				tb.Hydrated(t)
				l.Put(t, "new", "1")
				l.WantTruth(t, tb)
				rig.WantRoute(t, tb, "t", "gone", "")
				rig.WantRoute(t, tb, "t", "kept", "2")
				if len(r.started()) == 0 {
					t.Error("no repair ran")
				}
			})
		}
	})
}
