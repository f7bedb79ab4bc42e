package natstest

import (
	"bytes"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
)

// Isolate stops all traffic between server i and the others without closing a connection, as a failed switch does. Its
// clients stay connected. heal lets the traffic continue.
func (c *Cluster) Isolate(tb testing.TB, i int) (heal func()) {
	healed := make(chan struct{})
	c.isolation.Store(&isolation{server: i, healed: healed})
	heal = sync.OnceFunc(func() { close(healed) })
	tb.Cleanup(heal)
	return heal
}

// Kill isolates and stops server i, so that the others must detect the failure by timeout.
func (c *Cluster) Kill(tb testing.TB, i int) {
	c.Isolate(tb, i)
	c.Servers[i].Stop()
}

type isolation struct {
	server int
	healed chan struct{}
}

// routeProxy returns a port that leads to the route port of server i.
func (c *Cluster) routeProxy(tb testing.TB, i, port int) int {
	tb.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			dialer, err := l.Accept()
			if err != nil {
				return
			}
			target, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(port))
			if err != nil {
				_ = dialer.Close()
				continue
			}
			var ends atomic.Uint32 // a bit for each server of this route
			ends.Store(1 << i)
			go c.carry(dialer, target, &ends)
			go c.carry(target, dialer, &ends)
		}
	}()
	return l.Addr().(*net.TCPAddr).Port
}

// carry copies one direction of a route. It takes the sender's number from the first INFO.
func (c *Cluster) carry(from, to net.Conn, ends *atomic.Uint32) {
	defer func() { _ = to.Close() }()
	buf := make([]byte, 64<<10)
	for named := false; ; {
		n, err := from.Read(buf)
		if !named {
			_, rest, _ := bytes.Cut(buf[:n], []byte(`"server_name":"`+serverName))
			if named = len(rest) > 0; named {
				ends.Or(1 << (rest[0] - '0'))
			}
		}
		if cut := c.isolation.Load(); cut != nil && ends.Load()>>cut.server&1 == 1 {
			<-cut.healed
		}
		if _, writeErr := to.Write(buf[:n]); err != nil || writeErr != nil {
			return
		}
	}
}
