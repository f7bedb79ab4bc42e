package jslog

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestANewStreamHasThreeReplicasWhereItCan(t *testing.T) {
	t.Parallel()
	for servers, want := range map[int]int{2: 1, 3: 3} {
		nc := connect(t, natstest.NewCluster(t, servers).Servers[0].Connect)
		js, a := testkit.Value(jetstream.New(nc)), nova.Addr{Namespace: "demo", Stream: "events"}
		testkit.Value(NewClient(nc, js, time.Minute).Create(testkit.Context(t), a, Config{}))

		stream := testkit.Value(js.Stream(testkit.Context(t), StreamName(a)))
		if got := stream.CachedInfo().Config.Replicas; got != want {
			t.Errorf("on %d servers, the stream has %d replicas, want %d", servers, got, want)
		}
	}
}
