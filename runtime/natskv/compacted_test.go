package natskv_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A replica that recovers from a crash serves the values of compacted keys, so only the leader may serve those
// revisions. Other reads must not pay for that.
func TestServersReadCompactedRevisionsFromTheLeader(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		const opens = 15
		cluster := natstest.NewProcesses(t, v, 3, "")
		ctx := testkit.Context(t)

		meter := &natstest.Meter{Counts: func(subject string) bool { return strings.Contains(subject, ".DELETE.") }}
		relay := natstest.NewRelay(t, strings.TrimPrefix(cluster[0].URL(), "nats://"))
		relay.Meter(meter)
		r := rigOn(t, natskv.ConnectOptions{URL: relay.URL()}, natskv.BucketConfig{Replicas: 3})

		for i := range 5 {
			_, err := r.bucket.Put(ctx, fmt.Sprint("k.", i), []byte("v"), kv.PutOptions{})
			testkit.Must(t, err)
		}
		stream, err := r.js.Stream(ctx, "KV_b")
		testkit.Must(t, err)

		// The server chooses at random, so only the deleted consumers show that a watch has accepted any replica.
		open := func(req kv.OpenRequest) (onFollowers, deleted int) {
			for range opens {
				meter.Take()
				w, err := r.bucket.Open(ctx, req)
				testkit.Must(t, err)
				deleted += len(meter.Take().Requests)

				if !isOnLeader(t, stream, w.Info().Consumer) {
					onFollowers++
				}
				testkit.Must(t, w.Close(ctx))
			}
			return onFollowers, deleted
		}
		wantAnyReplica := func(name string, req kv.OpenRequest) {
			// A slow answer also causes a second consumer. Insisting on the leader causes three for each watch.
			if _, deleted := open(req); deleted > opens/2 {
				t.Errorf("%s: %d watches deleted %d consumers, want them to accept the first", name, opens, deleted)
			}
		}

		wantAnyReplica("no record", kv.OpenRequest{Scope: kv.AllKeys()})

		testkit.Must(t, r.bucket.Trimmer().Record(ctx, trim.Record{UpTo: 3}))
		wantAnyReplica("resume above the record", kv.OpenRequest{Scope: kv.AllKeys(), After: kv.CursorAt(3)})

		for name, req := range map[string]kv.OpenRequest{
			"load":                 {Scope: kv.AllKeys()},
			"scoped load":          {Scope: testkit.Value(kv.Prefixes("k."))},
			"resume at the record": {Scope: kv.AllKeys(), After: kv.CursorAt(2)},
		} {
			if onFollowers, _ := open(req); onFollowers != 0 {
				t.Errorf("%s: %d of %d watches read from a follower, want 0", name, onFollowers, opens)
			}
		}

		testkit.Eventually(t, "no consumer is left", func() bool {
			info, err := stream.Info(ctx)
			return err == nil && info.State.Consumers == 0
		})
	})
}

// isOnLeader reports whether a consumer is on the server of its stream's leader.
func isOnLeader(t *testing.T, stream jetstream.Stream, name string) bool {
	t.Helper()

	consumer, err := stream.Consumer(testkit.Context(t), name)
	testkit.Must(t, err)

	info, err := stream.Info(testkit.Context(t))
	testkit.Must(t, err)

	return consumer.CachedInfo().Cluster.Leader == info.Cluster.Leader
}
