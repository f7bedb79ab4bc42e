package owners

import (
	"errors"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// virtualServer is a nats-server on virtual time. Its clients reach it through pipes.
type virtualServer struct {
	t       *testing.T
	options server.Options
	log     *testkit.Log
	running atomic.Pointer[server.Server]
}

// onVirtualServer runs f in a bubble. The test must not be parallel: the NATS client pools timers for the whole process, and a
// timer must not enter or leave a bubble.
func onVirtualServer(t *testing.T, f func(*testing.T, *virtualServer)) {
	emptyPools := func() {
		runtime.GC()
		runtime.GC()
	}
	emptyPools()
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		s := &virtualServer{t: t, log: testkit.NewLog(t, "nats-server")}
		s.options = server.Options{DontListen: true, NoSigs: true, NoLog: true, JetStream: true, JetStreamDomain: "hub", StoreDir: t.TempDir()}
		s.start()
		t.Cleanup(func() {
			s.stop()
			time.Sleep(time.Minute) // time stops with the test, and some goroutines end only after a timeout
		})
		f(t, s)
	})
}

func (s *virtualServer) start() {
	srv := testkit.Value(server.NewServer(s.options.Clone()))
	natstest.LogTo(srv, s.log)
	srv.Start()
	s.running.Store(srv)
	if !srv.ReadyForConnections(testkit.Patience) {
		s.t.Fatal("the server does not come up")
	}
}

func (s *virtualServer) stop() {
	if srv := s.running.Swap(nil); srv != nil {
		srv.Shutdown()
		srv.WaitForShutdown()
	}
}

// InProcessConn implements nats.InProcessConnProvider.
func (s *virtualServer) InProcessConn() (net.Conn, error) {
	if srv := s.running.Load(); srv != nil {
		return srv.InProcessConn()
	}
	return nil, errors.New("the server is stopped")
}

// noAddress is never dialed.
const noAddress = "nats://127.0.0.1:0"

func (s *virtualServer) jetStream() jetstream.JetStream {
	return jetStreamAt(s.t, noAddress, nats.InProcessServer(s))
}

// open opens a bucket on a connection of its own.
func (s *virtualServer) open(name string, cfg natskv.BucketConfig) *natskv.Bucket {
	return openBucket(s.t, noAddress, name, cfg, nats.InProcessServer(s))
}
