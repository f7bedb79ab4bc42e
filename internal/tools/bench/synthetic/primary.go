package synthetic

import (
	"context"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime/natskv"
)

// CreateBucket creates a bucket with a replica on each server of rig.StartNATSCluster, and returns its primary.
// A client of another server has one more hop, so a benchmark that left the choice to chance would vary more.
func CreateBucket(servers []rig.Server, name string) rig.Server {
	nc := rig.Must(nats.Connect(servers[0].URL))
	defer nc.Close()
	js := rig.Must(jetstream.New(nc))
	create := func() (primary int, err error) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		if _, err := natskv.Open(ctx, js, name, natskv.BucketConfig{Replicas: len(servers)}); err != nil {
			return 0, err
		}
		stream, err := js.Stream(ctx, "KV_"+name)
		if err != nil || len(servers) == 1 {
			return 0, err
		}
		return strconv.Atoi(stream.CachedInfo().Cluster.Leader)
	}
	// A new cluster refuses until it has elected a leader, and all servers have reported to it.
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		primary, err := create()
		if err == nil {
			return servers[primary]
		}
		if time.Since(began) > time.Minute {
			rig.Fatalf("create the bucket %s: %v", name, err)
		}
	}
}
