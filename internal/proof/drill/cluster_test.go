//go:build unix

package drill

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// A node takes another creation time for another bucket. So after a restore, every replica must report the same one.
func TestRestoreABucketOnACluster(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const backup, remedy = "Back up and restore a bucket", "The separate steps"
	testkit.Must(t, install())

	cluster := natstest.NewCluster(t, 3)
	s := &site{T: t}
	s.connect(cluster.Servers[0])
	s.host(s.srv).sh("fold bucket check edge --fix --replicas 3")
	s.replicated("")
	s.put("one:80", "a", "deleted")

	n := s.newNode("DRILL_NODE=r0")
	n.runbook(backup, 0)
	s.remove("deleted")
	n.serves("", "deleted")
	n.incident("FoldStopped", 10*time.Second, func() {
		testkit.Must(n, n.js.DeleteKeyValue(n.ctx(), "edge"))
		n.runbook(backup, 1)
		n.runbook(backup, 2)
	})

	restored := s.replicated("")
	n.contains(n.runbook(remedy, 0), "Wrote 1 change")
	n.contains(n.runbook(remedy, 1), "has switched")

	leader := restored.Cluster.Leader
	for round := range 2 {
		testkit.Retry(t, func() error { return cluster.StepDown("KV_edge") })
		now := s.replicated(leader)
		leader = now.Cluster.Leader
		if !now.Created.Equal(restored.Created) {
			t.Fatalf("got the creation time %v from %s, want %v", now.Created, leader, restored.Created)
		}

		origin := fmt.Sprintf("round-%d:80", round)
		s.put(origin, "a")
		n.serves(origin, "a")
	}
	n.serves("", "deleted")
}

func TestRecoverOnACluster(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	testkit.Must(t, install())

	cluster := natstest.NewCluster(t, 3)
	s := &site{T: t}
	s.connect(cluster.Servers[0])
	operator := s.host(s.srv)
	operator.sh("fold bucket check edge --fix --replicas 3")
	s.replicated("")
	s.put("one:80", "a", "kept", "deleted")

	n := s.newNode("DRILL_NODE=r0")
	s.remove("deleted")
	n.serves("", "deleted")
	n.incident("FoldStopped", 10*time.Second, func() {
		testkit.Must(n, n.js.DeleteKeyValue(n.ctx(), "edge"))
		operator.sh("fold bucket create edge --replicas 3")
	})

	leader := s.replicated("").Cluster.Leader
	n.contains(n.runbook("The bucket was re-created or restored", 0), "Wrote 2 changes", "Recovered")

	testkit.Retry(t, func() error { return cluster.StepDown("KV_edge") })
	s.replicated(leader)
	s.put("two:80", "a")
	n.serves("two:80", "a")
	n.serves("one:80", "kept")
	n.serves("", "deleted")
}

// replicated waits until the bucket has three current replicas, and another leader than former.
func (s *site) replicated(former string) (info *jetstream.StreamInfo) {
	s.Helper()
	s.await("the bucket has three current replicas", 0, func() bool {
		stream, err := s.js.Stream(s.Context(), "KV_edge")
		if err != nil {
			return false
		}

		info = stream.CachedInfo()
		hasLeader := info.Cluster.Leader != "" && info.Cluster.Leader != former
		lags := slices.ContainsFunc(info.Cluster.Replicas, func(p *jetstream.PeerInfo) bool { return !p.Current })
		return hasLeader && len(info.Cluster.Replicas) == 2 && !lags
	})
	return info
}
