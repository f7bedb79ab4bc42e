package synthetic

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime/natskv"
)

// Bucket writes rows without waiting for each. It is for one goroutine.
type Bucket struct {
	name string
	js   jetstream.JetStream
	last jetstream.PubAckFuture
	sent int // bytes since the last Flush
}

// maxUnflushed is half of the bytes that a server queues for a stream. It refuses messages beyond those.
const maxUnflushed = 64 << 20

// OpenBucket connects to a bucket. It creates a missing one with the settings of fold.CreateBucket.
func OpenBucket(url, name string) *Bucket {
	failed := func(_ jetstream.JetStream, m *nats.Msg, err error) { rig.Fatalf("write %s: %v", m.Subject, err) }
	js := rig.Must(jetstream.New(rig.Must(nats.Connect(url)), jetstream.WithPublishAsyncErrHandler(failed)))
	rig.Must(natskv.Open(context.Background(), js, name, natskv.BucketConfig{}))
	return &Bucket{name: name, js: js}
}

// Put sends a row.
func (b *Bucket) Put(key fmt.Stringer, row proto.Message) {
	subject, value := "$KV."+b.name+"."+key.String(), rig.Must(proto.Marshal(row))
	if b.sent > maxUnflushed {
		b.Flush()
	}
	b.sent += len(value)
	b.last = rig.Must(b.js.PublishAsync(subject, value, jetstream.WithStallWait(time.Minute)))
}

// PutRoute sends a route.
func (b *Bucket) PutRoute(route *routesv1.Route) {
	b.Put(rig.Must(routesv1fold.RouteKeyOf(route)), route)
}

// Flush waits until the server has stored all rows, and returns the last one's revision. It must follow a Put.
func (b *Bucket) Flush() uint64 {
	b.sent = 0
	return (<-b.last.Ok()).Sequence
}

// Close closes the connection.
func (b *Bucket) Close() { b.js.Conn().Close() }
