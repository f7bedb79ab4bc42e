//go:build unix

package fold_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit/natstest"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// The server that a fold is connected to hangs. The fold continues through another one.
func TestFoldLeavesItsHungServer(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			c := natstest.NewProcesses(t, natstest.Newest, 3, "")
			on := func(p *natstest.Process) *live {
				l := &live{backend: backends[0], dir: t.TempDir(), js: connect(t, p.URL(), natskv.ConnectOptions{})}
				l.bucket = openBucket(t, l.js, natskv.BucketConfig{Replicas: 3})
				return l
			}
			on(c[0]).put(t, "a", "1")
			leader, err := c.Leader("KV_test")
			if err != nil {
				t.Fatal(err)
			}
			i := slices.Index(c, leader)
			if role == "follower" {
				i = (i + 1) % len(c)
			}
			tb, healthy := on(c[i]).node(t, "node", startOptions{}), on(c[(i+1)%len(c)])
			tb.hydrated(t)
			if err := errors.Join(c[i].Pause(), healthy.bucket.ConfirmLeader(t.Context())); err != nil {
				t.Fatal(err)
			}
			rev, written := healthy.put(t, "a", "2"), time.Now()
			applied(t, tb, fold.Seq(rev))
			wantRoute(t, tb, "t", "a", "2")
			t.Logf("%v behind the majority", time.Since(written))
		})
	}
}
