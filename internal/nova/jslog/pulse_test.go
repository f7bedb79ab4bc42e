package jslog

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// A leader that is cut off answers for ten seconds or more. That must not count as a sign of life.
func TestLeaderWithoutFollowersHasNoPulse(t *testing.T) {
	for want, actives := range map[bool][]time.Duration{true: {time.Second, time.Minute}, false: {4 * time.Second, 0}} {
		info := &jetstream.StreamInfo{Cluster: &jetstream.ClusterInfo{Leader: "a"}}
		for _, active := range actives {
			info.Cluster.Replicas = append(info.Cluster.Replicas, &jetstream.PeerInfo{Active: active})
		}
		if inContact(info) != want {
			t.Errorf("followers last seen %v ago: in contact is %v", actives, !want)
		}
	}
}

func TestIsolatedLeaderLosesItsPulse(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cluster, a := natstest.NewCluster(t, 3), nova.Addr{Namespace: "demo", Stream: "events"}
	clientOf := func(i int) *Client {
		nc := connect(t, cluster.Servers[i].Connect)
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		return NewClient(nc, js, time.Minute)
	}
	if _, err := clientOf(0).Create(ctx, a, Config{Replicas: 3}); err != nil {
		t.Fatal(err)
	}
	leader := max(slices.IndexFunc(cluster.Servers, func(s *natstest.Server) bool {
		return natstest.Raw(s).JetStreamIsStreamLeader("$G", StreamName(a))
	}), 0)
	l, err := clientOf(leader).Open(ctx, a)
	if err != nil {
		t.Fatal(err)
	}
	pulseIs := func(want bool) func() bool {
		return func() bool {
			_, ok := l.newestFrame(ctx)
			return ok == want
		}
	}
	testkit.Eventually(t, "the leader has a pulse", pulseIs(true))
	heal := cluster.Isolate(t, leader)
	testkit.Eventually(t, "the isolated leader has no pulse", pulseIs(false))
	heal()
	testkit.Eventually(t, "the pulse returns", pulseIs(true))
}
