package week

import (
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

const (
	hubDomain = "hub"
	hubAPI    = "$JS." + hubDomain + ".API."
)

// server is the NATS server of all fleets.
type server struct {
	*natstest.Server
	pipes nats.InProcessConnProvider
	// js belongs to the programs that have no node.
	js jetstream.JetStream
	// uplink stands in for the link from the mirrors' site to its hub.
	uplink *nats.Conn
	// refusesNodes is true while the nodes can't connect.
	refusesNodes atomic.Bool
}

func newServer(t *testing.T) *server {
	s := &server{Server: natstest.New(t)}
	var options nats.Options
	testkit.Must(t, s.Route()(&options))
	s.pipes = options.InProcessServer

	connect := func() *nats.Conn {
		soon := nats.CustomReconnectDelay(func(int) time.Duration { return 100 * time.Millisecond })
		nc := testkit.Value(s.Connect(nats.MaxReconnects(-1), soon))
		t.Cleanup(nc.Close)
		return nc
	}
	s.js, s.uplink = testkit.Value(jetstream.New(connect())), connect()
	testkit.Value(s.uplink.Subscribe(hubAPI+">", s.forward))
	testkit.Must(t, s.uplink.Flush())
	return s
}

// forward passes a request of the site to the hub.
func (s *server) forward(m *nats.Msg) {
	subject := strings.TrimPrefix(m.Subject, hubAPI)
	if !strings.HasPrefix(subject, "$KV.") {
		subject = "$JS.API." + subject
	}
	// It fails only once the test has closed the connection.
	_ = s.uplink.PublishMsg(&nats.Msg{Subject: subject, Reply: m.Reply, Header: m.Header, Data: m.Data})
}

// InProcessConn implements nats.InProcessConnProvider for the nodes.
func (s *server) InProcessConn() (net.Conn, error) {
	if s.refusesNodes.Load() {
		return nil, errors.New("connection refused")
	}
	return s.pipes.InProcessConn()
}

// bounce stops the server for a while. It returns once all but the nodes are connected again.
func (s *server) bounce(t *testing.T) {
	s.refusesNodes.Store(true)
	s.Stop()
	pass(absence)
	testkit.Must(t, s.Restart())
	testkit.Eventually(t, "the writer and the uplink reconnect", func() bool {
		return s.js.Conn().IsConnected() && s.uplink.IsConnected()
	})
}

func pass(d time.Duration) {
	time.Sleep(d) // Real time: none passes, since the week is virtual.
}
