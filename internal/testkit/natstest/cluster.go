package natstest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

// Cluster is an in-process JetStream cluster on the loopback interface.
type Cluster struct {
	Servers []*Server
	routes  []int // each server's route port, fixed after its first start
	proxies []int // the ports through which the others reach it

	isolation atomic.Pointer[isolation]
}

// serverName is followed by a server's number.
const serverName = "natstest-"

// clusterTries limits the attempts to start a cluster. Outside Linux, another process may take a port before a server binds it.
// On a loaded machine, a server of 2.10 sometimes never joins the JetStream cluster.
const clusterTries = 6

// NewCluster starts n servers and waits until they can create replicated streams.
func NewCluster(tb testing.TB, n int, options ...Options) *Cluster {
	tb.Helper()
	testkit.Long(tb)
	var o Options
	if len(options) > 0 {
		o = options[0]
	}
	if o.StartTimeout == 0 {
		o.StartTimeout = processTimeout
	}
	c := &Cluster{}
	tb.TempDir() // register directory cleanup first, so that it runs after the servers stop
	tb.Cleanup(func() { c.stop() })
	var err error
	for range clusterTries {
		if err = c.start(tb, n, o); err == nil {
			break
		}
		c.stop()
	}
	if err == nil {
		err = c.Wait(processTimeout)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return c
}

func (c *Cluster) stop() {
	for _, s := range c.Servers {
		s.Stop()
	}
}

// start runs n new servers on new ports.
func (c *Cluster) start(tb testing.TB, n int, o Options) error {
	tb.Helper()
	c.Servers, c.routes, c.proxies = nil, nil, nil
	for i := range n {
		c.routes = append(c.routes, freePort(tb))
		c.proxies = append(c.proxies, c.routeProxy(tb, i, c.routes[i]))
		own := o
		own.StoreDir = tb.TempDir()
		own.Tune = func(s *server.Options) { tuneMember(c, i, s, tuneOf(o)) }
		c.Servers = append(c.Servers, &Server{opts: own, dir: own.StoreDir, port: freePort(tb)})
		c.Servers[i].log.PrintOnFailure(tb, serverName+strconv.Itoa(i))
	}
	for _, s := range c.Servers {
		if err := s.run(); err != nil {
			return err
		}
	}
	return nil
}

// tuneMember configures server i as a cluster member, then applies the caller's tune.
func tuneMember(c *Cluster, i int, s *server.Options, tune func(*server.Options)) {
	s.ServerName = serverName + strconv.Itoa(i)
	s.Cluster = server.ClusterOpts{Name: "natstest", Host: "127.0.0.1", Port: c.routes[i], Advertise: "127.0.0.1:" + strconv.Itoa(c.proxies[i])}
	s.Routes = nil
	for j, port := range c.proxies {
		if j != i {
			s.Routes = append(s.Routes, server.RoutesFromStr("nats://127.0.0.1:"+strconv.Itoa(port))...)
		}
	}
	if tune != nil {
		tune(s)
	}
}

// freePort returns a port that is reserved until the test ends.
func freePort(tb testing.TB) int {
	tb.Helper()
	port, release, err := reservePort()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(release)
	return port
}

// FreeAddr returns a host and port of the loopback that are reserved until the test ends, for a configuration file.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	return "127.0.0.1:" + strconv.Itoa(freePort(tb))
}

// Wait waits until all running servers follow a JetStream leader and have reported their capacity to it. Until then it
// places no replica on them.
func (c *Cluster) Wait(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if testkit.Poll(ctx, c.ready) != nil {
		return fmt.Errorf("natstest: no JetStream leader within %v", timeout)
	}
	return nil
}

func (c *Cluster) ready() bool {
	running, known := 0, 0
	for _, s := range c.Servers {
		srv := Raw(s)
		if srv == nil {
			continue
		}
		running++
		if !srv.JetStreamIsCurrent() {
			return false
		}
		if srv.JetStreamIsLeader() {
			known = len(srv.JetStreamClusterPeers())
		}
	}
	return known >= max(running, 1)
}

// Connect dials the servers in order, starting at index first.
func (c *Cluster) Connect(first int, options ...nats.Option) (*nats.Conn, error) {
	var urls string
	for i := range c.Servers {
		if i > 0 {
			urls += ","
		}
		urls += c.Servers[(first+i)%len(c.Servers)].URL()
	}
	return Connect(urls, append([]nats.Option{nats.DontRandomize()}, options...)...)
}

// StepDown makes the stream's leader step down.
func (c *Cluster) StepDown(stream string) error {
	for _, s := range c.Servers {
		if srv := Raw(s); srv != nil && srv.JetStreamIsStreamLeader(server.DEFAULT_GLOBAL_ACCOUNT, stream) {
			return srv.JetStreamStepdownStream(server.DEFAULT_GLOBAL_ACCOUNT, stream)
		}
	}
	return errors.New("natstest: the stream has no leader")
}
