package foldstream_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/server"
)

// serve runs a nova node until the test ends, and returns its host and port.
func serve(t *testing.T, natsAddr string) string {
	config := server.Config{URL: "nats://" + natsAddr, Connect: []nats.Option{nats.IgnoreDiscoveredServers(), nats.ReconnectWait(50 * time.Millisecond)}}
	s := testkit.Value(server.Open(t.Context(), config, server.Options{Logger: testkit.Logger(t, "nova")}))
	l := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second) // Real time: no verdict depends on it.
		defer cancel()
		_ = s.Shutdown(ctx) // connections through a link may outlast the timeout
		if err := <-ended; !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})
	return l.Addr().String()
}

// worldOn is like newWorld, on a given NATS server.
func worldOn(t *testing.T, s *natstest.Server, config client.StreamConfig) *world {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	w := &world{T: t, ctx: ctx, url: "http://" + serve(t, s.Addr())}
	w.c = testkit.Value(client.New(w.url))
	w.hits, w.o.Logger = tf.NewHitsStream(w.c, addr), testkit.Logger(t, "nova")
	testkit.Check(w.c.CreateStream(ctx, addr, config))
	return w
}

// fill appends single records until the stream has the tail.
func (w *world) fill(tail uint64) {
	w.Helper()
	testkit.Eventually(w, "the stream is filled", func() bool {
		now, err := w.c.Tail(w.ctx, addr)
		if err == nil && now.SeqNum < tail {
			_, _ = w.hits.AppendMatch(w.ctx, runtime.Seq(now.SeqNum), &pb.Hit{}) // the next tail shows the result
		}
		return err == nil && now.SeqNum == tail
	})
}

// checkpoint copies a server's files, and returns a function that takes it back to them, as a power failure does.
func checkpoint(t *testing.T, s *natstest.Server, dir string) (rewind func()) {
	synced := t.TempDir()
	s.Stop()
	testkit.Check(os.CopyFS(synced, os.DirFS(dir)))
	testkit.Check(s.Restart())
	return func() {
		s.Stop()
		testkit.Check(os.RemoveAll(dir))
		testkit.Check(os.CopyFS(dir, os.DirFS(synced)))
		testkit.Check(s.Restart())
	}
}
