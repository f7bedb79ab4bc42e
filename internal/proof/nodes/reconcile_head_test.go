package nodes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestAHeadThatIsRemovedBeforeItsDeliveryIsNotAwaited(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		pass(time.Minute)
		w.log.Inject(kvtest.Fault{At: kvtest.PointNext, Delay: 3 * time.Second})
		w.put("a", 1)
		pass(time.Second)
		w.put("b", 1)
		w.log.RemoveMessage(w.log.Bounds().Last)
		w.start(t.Context(), w.record)
		pass(10 * time.Second)
		w.wantCalls("in ten seconds", "a=1")
	})
}

// Reconcile waits for the bucket's last revision, which no watch delivers here.
func TestReconcileBeginsThoughTheLastMessageIsGone(t *testing.T) {
	for name, origin := range map[string]string{"bucket": "test", "mirror": "origin"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(testkit.Context(t))
			defer cancel()
			nc, err := nats.Connect(natstest.New(t).URL())
			testkit.Must(t, err)
			defer nc.Close()
			js, err := jetstream.New(nc)
			testkit.Must(t, err)
			createWithoutLastMessage(ctx, t, js, origin)
			if origin != "test" {
				_, err = js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test", Mirror: &jetstream.StreamSource{Name: origin}})
				testkit.Must(t, err)
			}
			db, err := fold.Open(ctx, nc, t.TempDir(), ft.Test, fold.Logger(testkit.Logger(t, "the node")))
			testkit.Must(t, err)
			defer func() { testkit.Must(t, db.Close()) }()

			err = db.Tables.Route.Reconcile(ctx, func(_ context.Context, key ft.RouteKey, _ *route) error {
				want(t, "the key", key, keyOf("a"))
				cancel()
				return nil
			})
			if !errors.Is(err, context.Canceled) {
				t.Errorf("the function was not called: %v", err)
			}
		})
	}
}

// createWithoutLastMessage creates a bucket with the route a, and removes the message that follows it.
func createWithoutLastMessage(ctx context.Context, t *testing.T, js jetstream.JetStream, name string) {
	bucket, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: name})
	testkit.Must(t, err)
	for _, domain := range []string{"a", "b"} {
		value, err := proto.Marshal(&route{Tenant: "t", Domain: domain})
		testkit.Must(t, err)
		_, err = bucket.Put(ctx, "route.t."+domain, value)
		testkit.Must(t, err)
	}
	stream, err := js.Stream(ctx, "KV_"+name)
	testkit.Must(t, err)
	testkit.Must(t, stream.Purge(ctx, jetstream.WithPurgeSubject("$KV."+name+".route.t.b")))
}
