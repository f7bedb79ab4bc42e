package natskv_test

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestHeadOutlastsAReconnect(t *testing.T) {
	t.Parallel()
	// Once it is armed, the next request for a stream's info is lost with its socket.
	var armed atomic.Bool
	cutter := natstest.Dialer{Write: func(c net.Conn, p []byte) (int, error) {
		if bytes.Contains(p, []byte("STREAM.INFO")) && armed.Swap(false) {
			return len(p), c.Close()
		}
		return c.Write(p)
	}}
	js := jetStreamOf(t, natskv.ConnectOptions{URL: natstest.New(t).URL(), Extra: []nats.Option{nats.SetCustomDialer(&cutter)}})
	b, err := natskv.Open(testkit.Context(t), js, "edge", natskv.BucketConfig{})
	wantErr(t, err, nil)
	written, err := b.Put(testkit.Context(t), "a", []byte("1"), kv.PutOptions{})
	wantErr(t, err, nil)

	armed.Store(true)
	head, _, err := b.Head(testkit.Context(t))
	wantErr(t, err, nil)
	if reconnects := js.Conn().Stats().Reconnects; head.Last != written.Seq() || reconnects != 1 {
		t.Errorf("the head is %d after %d reconnects, want %d after 1", head.Last, reconnects, written.Seq())
	}
}
