//go:build unix

package following

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// The server that a fold is connected to hangs. The fold continues through another one.
func TestFoldLeavesItsHungServer(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			c := natstest.NewProcesses(t, natstest.Newest, 3, "")
			on := func(p *natstest.Process) *rig.Live {
				l := &rig.Live{Backend: rig.Backends[0], Dir: t.TempDir(), JS: rig.Connect(t, p.URL(), natskv.ConnectOptions{})}
				l.Bucket = rig.OpenBucket(t, l.JS, natskv.BucketConfig{Replicas: 3})
				return l
			}
			on(c[0]).Put(t, "a", "1")
			leader, err := c.Leader("KV_test")
			if err != nil {
				t.Fatal(err)
			}
			i := slices.Index(c, leader)
			if role == "follower" {
				i = (i + 1) % len(c)
			}
			tb, healthy := on(c[i]).Node(t, "node", rig.StartOptions{}), on(c[(i+1)%len(c)])
			tb.Hydrated(t)
			if err := errors.Join(c[i].Pause(), healthy.Bucket.ConfirmLeader(t.Context())); err != nil {
				t.Fatal(err)
			}
			rev, written := healthy.Put(t, "a", "2"), time.Now()
			rig.WaitApplied(t, tb, runtime.Seq(rev))
			rig.WantRoute(t, tb, "t", "a", "2")
			t.Logf("%v behind the majority", time.Since(written))
		})
	}
}
