package owners

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// purge removes the messages of a key, as a cleaner or a TTL does in time.
func purge(t *testing.T, js jetstream.JetStream, bucket, key string) {
	t.Helper()
	stream := testkit.Value(js.Stream(testkit.Context(t), "KV_"+bucket))
	testkit.Must(t, stream.Purge(testkit.Context(t), jetstream.WithPurgeSubject("$KV."+bucket+"."+key)))
}

func TestRowsThatACrashRevivesAreDeletedAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ended    bool
		maxBytes int64
	}{
		"live":                  {},
		"ended":                 {ended: true},
		"live, over the limit":  {maxBytes: 8 << 10},
		"ended, over the limit": {ended: true, maxBytes: 8 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const released = 300
			ctx, server := testkit.Context(t), natstest.New(t)
			nc := testkit.Value(server.Connect())
			defer nc.Close()
			js := testkit.Value(jetstream.New(nc))
			b := openBucket(t, server.URL(), "tunnels", natskv.BucketConfig{MaxBytes: c.maxBytes})
			running := startNode(t, b)
			stays := running.own("stays", 1, 10*time.Minute)
			session := stays
			if c.ended {
				session = running.own("ends", 0, 10*time.Minute)
			}
			for i := range released {
				row := tunnel("a", i)
				testkit.Value(session.Put(ctx, row))
				testkit.Must(t, running.WaitApplied(ctx, testkit.Value(session.DeleteRev(ctx, ownedv1fold.TunnelKey{ID: row.GetId()}))))
				purge(t, js, "tunnels", "tunnel."+row.GetId())
			}
			if c.ended {
				testkit.Must(t, session.Close(ctx))
				purge(t, js, "tunnels-owners", "session."+session.ID())
			}
			testkit.Must(t, running.WaitApplied(ctx, testkit.Value(stays.Put(ctx, tunnel("a", 1))))) // a name that is in use again

			log := b.Trimmer().(interface {
				ServerRun() string
				Unlimited() bool
			})
			if log.ServerRun() == "" || log.Unlimited() != (c.maxBytes == 0) {
				t.Errorf("the server's run is %q, and unlimited is %v", log.ServerRun(), log.Unlimited())
			}

			running.down.Store(true) // until a new node has loaded the revived rows
			testkit.Must(t, server.Crash())
			reader := openBucket(t, server.URL(), "tunnels", natskv.BucketConfig{MaxBytes: c.maxBytes})
			late := startNode(t, noCleaner{reader})
			testkit.Eventually(t, "the crash revives the rows", func() bool { return late.rows() > released/4 })
			running.down.Store(false)

			testkit.Eventually(t, "both nodes have only the held rows", func() bool { return late.rows() == 2 && running.rows() == 2 })
			for _, key := range []string{"tunnel.stays0", "tunnel.a1"} {
				testkit.Value(b.Get(ctx, key))
			}
			if n := stays.restored.Load(); n != 0 {
				t.Errorf("the live session had to write its rows again %d times", n)
			}
		})
	}
}

// noCleaner is a bucket whose node can't be a cleaner.
type noCleaner struct{ fullBucket }

func (noCleaner) Heartbeats(context.Context, bool) (kv.Bucket, error) { return nil, kv.ErrUnsupported }

// With one replica in files, a batch for each row would hold up the bucket's other writers.
func TestRowsOfAFencedBucketGoInFewBatches(t *testing.T) {
	t.Parallel()
	const rows = 300
	ctx, server := testkit.Context(t), natstest.New(t)
	b := openBucket(t, server.URL(), "tunnels", natskv.BucketConfig{})
	testkit.Value(b.InstallFence(ctx, ""))
	n := startNode(t, b)
	nc := testkit.Value(server.Connect())
	defer nc.Close()
	closes, ends := n.own("closes", rows, 10*time.Minute), n.own("ends", rows, 10*time.Minute)
	n.own("closes", 1, 10*time.Minute) // takes a row over
	testkit.Eventually(t, "the rows arrive", func() bool { return n.rows() == 2*rows })
	sent := make(chan *nats.Msg, 100*rows)
	testkit.Value(nc.ChanSubscribe("$KV.tunnels.>", sent))
	testkit.Must(t, nc.Flush())

	testkit.Must(t, closes.Close(ctx))
	testkit.Value(testkit.Value(b.Heartbeats(ctx, false)).Put(ctx, "session."+ends.ID(), []byte("ended"), kv.PutOptions{}))
	testkit.Eventually(t, "only the row that was taken over is left", func() bool { return n.rows() == 1 })

	testkit.Value(b.Get(ctx, "tunnel.closes0"))
	testkit.Must(t, nc.Flush())
	batches := 0
	for len(sent) > 0 {
		if (<-sent).Header.Get("Nats-Batch-Sequence") == "1" {
			batches++
		}
	}
	if batches == 0 || batches > 20 {
		t.Errorf("%d batches for %d rows", batches, 2*rows)
	}
}
