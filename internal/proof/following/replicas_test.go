package following

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime/natskv"
)

// A fold that sits out a request's timeout misses applyBound. One that does so during the setup is within testkit.Patience.
const (
	applyBound     = time.Minute
	requestTimeout = 90 * time.Second
)

// TestThreeReplicas connects a fold to each server of a cluster and breaks one server under writes. Every fold must
// apply every acknowledged write while the fault lasts. The longest lag is logged; a wait for one write is bounded
// below the time-out of a request, so a fold that sits one out fails.
func TestThreeReplicas(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	for name, fault := range map[string]func(t *testing.T, c *natstest.Cluster, leader int){
		"LeaderKilled":        func(t *testing.T, c *natstest.Cluster, leader int) { c.Kill(t, leader) },
		"LeaderPartitioned":   func(t *testing.T, c *natstest.Cluster, leader int) { c.Isolate(t, leader) },
		"FollowerPartitioned": func(t *testing.T, c *natstest.Cluster, leader int) { c.Isolate(t, (leader+2)%3) },
		"LeaderStepsDown": func(t *testing.T, c *natstest.Cluster, _ int) {
			if err := c.StepDown("KV_test"); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := natstest.NewCluster(t, 3)
			bucketAt := func(i int, timeout time.Duration) *natskv.Bucket {
				js := rig.Connect(t, c.Servers[i].URL(), natskv.ConnectOptions{})
				return rig.OpenBucket(t, js, natskv.BucketConfig{Replicas: 3, Timeout: timeout})
			}
			var folds []*rig.Tables
			for i := range c.Servers {
				folds = append(folds, rig.Start(t, bucketAt(i, requestTimeout), rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{}))
				folds[i].Hydrated(t)
			}
			var leader int
			testkit.Eventually(t, "the bucket has a leader", func() bool {
				leader = slices.IndexFunc(c.Servers, func(s *natstest.Server) bool {
					return natstest.Raw(s).JetStreamIsStreamLeader(server.DEFAULT_GLOBAL_ACCOUNT, "KV_test")
				})
				return leader >= 0
			})
			healthy := bucketAt((leader+1)%3, 0)
			t.Logf("longest lag: %v", writeThrough(t, healthy, folds, func() { fault(t, c, leader) }))

			folds = append(folds, rig.Start(t, healthy, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{}))
			last, err := ft.NewRouteWriter(healthy).Put(testkit.Context(t), rig.Route("t", "last", "n"))
			if err != nil {
				t.Fatal(err)
			}
			for i, f := range folds {
				rig.WaitApplied(t, f, last)
				if rig.DigestOf(t, f) != rig.DigestOf(t, folds[0]) {
					t.Errorf("fold %d differs from fold 0", i)
				}
			}
		})
	}
}

// writeThrough makes 200 acknowledged writes, with fault in the middle. It returns the longest time that a fold took to
// apply one.
func writeThrough(t *testing.T, b *natskv.Bucket, folds []*rig.Tables, fault func()) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Patience)
	defer cancel()
	lags := make([]time.Duration, 200)
	var waits sync.WaitGroup
	for i := 0; i < len(lags) && ctx.Err() == nil; {
		// Real time: this bounds and paces one try. The loop goes on until a try is acknowledged.
		attempt, done := context.WithTimeout(ctx, 500*time.Millisecond)
		rev, err := ft.NewRouteWriter(b).Put(attempt, rig.Route("t", fmt.Sprint("d", i%150), fmt.Sprint("n", i)))
		if err != nil {
			<-attempt.Done()
			done()
			continue
		}
		done()
		acked, lag := time.Now(), &lags[i]
		waits.Go(func() {
			wait, done := context.WithTimeout(ctx, applyBound)
			defer done()
			for _, f := range folds {
				if f.Fold.WaitApplied(wait, rev) != nil {
					cancel() // reported once, below
				}
			}
			*lag = time.Since(acked)
		})
		if i++; i == len(lags)/2 {
			fault()
		}
	}
	waits.Wait()
	for i, f := range folds {
		if ctx.Err() != nil || f.Fold.Err() != nil {
			t.Errorf("not every write was applied; fold %d: %+v", i, f.Fold.Status())
		}
	}
	return slices.Max(lags)
}
