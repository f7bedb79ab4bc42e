package sidebucket

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

func TestANewSideBucketDoesNotWaitForAServerThatItsDataBucketLacks(t *testing.T) {
	with := func(third jetstream.PeerInfo) *jetstream.StreamInfo {
		third.Name = "c"
		replicas := []*jetstream.PeerInfo{{Name: "b", Current: true}, &third}
		return &jetstream.StreamInfo{
			Config:  jetstream.StreamConfig{Replicas: 3},
			Cluster: &jetstream.ClusterInfo{Leader: "a", Replicas: replicas},
		}
	}
	for ofData, want := range map[jetstream.PeerInfo]bool{
		{}:                         true,
		{Active: time.Minute}:      true,
		{Active: time.Millisecond}: false,
		{Current: true}:            false,
	} {
		if got := replicatedBeside(with(ofData))(with(jetstream.PeerInfo{})); got != want {
			t.Errorf("if the data bucket's replica is %+v: got %t, want %t", ofData, got, want)
		}
	}
}
