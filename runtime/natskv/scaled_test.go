package natskv_test

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// Only an unreplicated stream may check the fence by its last sequence.
func TestFencedWritesFollowAChangeOfReplicas(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	r := rigOn(t, natskv.ConnectOptions{URL: natstest.NewCluster(t, 3).Servers[0].URL()}, natskv.BucketConfig{})
	_, err := r.bucket.InstallFence(testkit.Context(t), "token")
	wantErr(t, err, nil)
	fence, err := r.bucket.FenceRecord(testkit.Context(t))
	wantErr(t, err, nil)
	writes := 0
	for _, replicas := range []int{1, 3, 1} {
		ctx := testkit.Context(t)
		s, err := r.js.Stream(ctx, "KV_b")
		wantErr(t, err, nil)
		config := s.CachedInfo().Config
		config.Replicas = replicas
		_, err = r.js.UpdateStream(ctx, config)
		wantErr(t, err, nil)
		testkit.Eventually(t, fmt.Sprintf("a write is fenced as it must be on %d replicas", replicas), func() bool {
			writes++
			key := fmt.Sprint("k", writes)
			if _, err := r.bucket.Create(ctx, key, []byte("v"), kv.PutOptions{Fence: fence.Revision}); err != nil {
				t.Logf("%d replicas: %v", replicas, err) // the stream may be changing its leader
				return false
			}
			m, err := s.GetLastMsgForSubject(ctx, "$KV.b."+key)
			return err == nil && (m.Header.Get("Nats-Batch-Id") != "") == (replicas > 1)
		})
	}
}
