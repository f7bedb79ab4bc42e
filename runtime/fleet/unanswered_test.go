package fleet

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestAFleetAsksAgainIfAReadIsLost(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})

		var reads atomic.Int64
		loseEveryOther := func(c net.Conn, p []byte) (int, error) {
			if read := []byte("API.STREAM.INFO."); bytes.Contains(p, read) && reads.Add(1)%2 == 1 {
				p = bytes.Replace(p, read, []byte("API.STREAM.NONE."), 1)
			}
			return c.Write(p)
		}

		nc := testkit.Value(nats.Connect(w.url, w.srv.Tap(loseEveryOther, nil)))
		defer nc.Close()

		f, err := Open(w.ctx, testkit.Value(jetstream.New(nc)), "test")
		testkit.Must(t, err)
		testkit.Must(t, f.Create(w.ctx))
	})
}
