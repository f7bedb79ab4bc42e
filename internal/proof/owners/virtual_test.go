package owners

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// virtualServer is a nats-server on virtual time.
type virtualServer struct {
	*natstest.Server
	t *testing.T
}

// onVirtualServer runs f as [natstest.Virtual] does, with a server in the JetStream domain "hub".
func onVirtualServer(t *testing.T, f func(*testing.T, *virtualServer)) {
	natstest.Virtual(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // time stops with the test, and some goroutines end only after a timeout
		f(t, &virtualServer{natstest.New(t, natstest.Options{Domain: "hub"}), t})
	})
}

func (s *virtualServer) jetStream() jetstream.JetStream { return jetStreamAt(s.t, s.URL(), s.Route()) }

// open opens a bucket on a connection of its own.
func (s *virtualServer) open(name string, cfg natskv.BucketConfig) *natskv.Bucket {
	return openBucket(s.t, s.URL(), name, cfg, s.Route())
}
