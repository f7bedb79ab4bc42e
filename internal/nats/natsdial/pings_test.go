package natsdial

import (
	"bufio"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestPingsAreRareWhileBytesArrive(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		var pings atomic.Int32
		sockets := make(chan net.Conn, 1)
		server := pipe(func(c net.Conn) {
			sockets <- c
			_, _ = io.WriteString(c, "INFO {}\r\n")
			for lines := bufio.NewScanner(c); lines.Scan(); {
				if lines.Text() == "PING" {
					pings.Add(1)
					_, _ = io.WriteString(c, "PONG\r\n")
				}
			}
		})
		nc, err := Connect("127.0.0.1", Grace, nats.RetryOnFailedConnect(true), nats.SetCustomDialer(server), Option(0, 0))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		socket := testkit.Receive(t, "the dial", sockets)
		for range 200 {
			<-time.After(300 * time.Millisecond)
			_, _ = io.WriteString(socket, "+OK\r\n")
		}
		if n := pings.Swap(0); n < 5 || n > 8 {
			t.Errorf("%d pings in a busy minute, want 5 to 8", n)
		}
		<-time.After(time.Minute)
		if n := pings.Load(); n < 29 || nc.Stats().Reconnects != 0 {
			t.Errorf("%d pings and %d reconnects in a silent minute, want about 30 and none", n, nc.Stats().Reconnects)
		}
	})
}
