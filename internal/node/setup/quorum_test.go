package setup

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

func TestANewMirrorNeedsOnlyMostOfItsReplicas(t *testing.T) {
	for _, c := range []struct {
		leader string
		peers  []*jetstream.PeerInfo
		want   bool
	}{
		{"a", []*jetstream.PeerInfo{{Name: "b", Current: true}, {Name: "c"}}, true},
		{"a", []*jetstream.PeerInfo{{Name: "b"}, {Name: "c"}}, false},
		{"", []*jetstream.PeerInfo{{Name: "b", Current: true}, {Name: "c", Current: true}}, false},
	} {
		info := &jetstream.StreamInfo{
			Config:  jetstream.StreamConfig{Replicas: 3},
			Cluster: &jetstream.ClusterInfo{Name: "hub", Leader: c.leader, Replicas: c.peers},
		}
		if got := hasQuorum(info); got != c.want {
			t.Errorf("leader %q with %+v and %+v: got %t, want %t", c.leader, c.peers[0], c.peers[1], got, c.want)
		}
	}
}
