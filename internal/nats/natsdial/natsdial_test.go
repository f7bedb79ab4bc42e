package natsdial

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
)

// pipe is a dialer whose server is the function.
type pipe func(net.Conn)

func (serve pipe) Dial(string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go serve(server)
	return client, nil
}

func TestSilentServersAreLeft(t *testing.T) {
	trickle := func(n int) pipe {
		return func(c net.Conn) {
			for range n {
				_, _ = c.Write([]byte{0})
				<-time.After(4 * time.Second)
			}
		}
	}
	for name, c := range map[string]struct {
		server pipe
		write  int
		after  []time.Duration // seconds of virtual time, for each dial
	}{
		"no greeting":     {trickle(0), 0, []time.Duration{2, 6, 6}},
		"hangs later":     {trickle(1), 0, []time.Duration{6, 6}},
		"slow, but alive": {trickle(11), 0, []time.Duration{46}},
		"blocked write":   {trickle(1), 1 << 20, []time.Duration{8, 30}},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := nats.GetDefaultOptions()
			o.CustomDialer = c.server
			if err := Option(0, 0)(&o); err != nil {
				t.Fatal(err)
			}
			for _, want := range c.after {
				began := time.Now()
				conn, err := o.CustomDialer.Dial("pipe", "server")
				if err != nil {
					t.Fatal(err)
				}
				if c.write == 0 {
					_, err = io.ReadAll(conn)
				} else if _, err = conn.Read(make([]byte, 1)); err == nil {
					_, err = conn.Write(make([]byte, c.write))
				}
				if took := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || took != want*time.Second {
					t.Errorf("%s: %v after %v, want %d s", name, err, took, want)
				}
			}
		})
	}
}

// addresses is a dialer at which only "up" greets.
type addresses struct{}

func (addresses) Dial(network, address string) (net.Conn, error) {
	return pipe(func(c net.Conn) {
		if address == "up" {
			_, _ = c.Write([]byte{0})
		}
	}).Dial(network, address)
}

func TestASilentAddressGetsNoMoreTimeOnceAnotherHasConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := nats.GetDefaultOptions()
		o.CustomDialer = addresses{}
		if err := Option(0, 0)(&o); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for _, address := range []string{"silent", "up", "silent"} {
			c, _ := o.CustomDialer.Dial("tcp", address) // a pipe does not fail
			s := &socket{Conn: c, link: &link{inner: o.CustomDialer}, shaken: address == "up"}
			_, _ = s.Read(make([]byte, 1))
			_ = c.Close()
		}
		if took := time.Since(began); took != 2*defaultGreeting {
			t.Errorf("the three attempts take %v of virtual time, want %v", took, 2*defaultGreeting)
		}
	})
}

// brokenPipe is a socket that its peer has closed.
type brokenPipe struct{ net.Conn }

func (brokenPipe) Write([]byte) (int, error) { return 0, &net.OpError{Op: "write", Err: syscall.EPIPE} }

func TestABrokenPipeLeavesTheErrorOfAHandshakeToItsRead(t *testing.T) {
	for _, shaken := range []bool{false, true} {
		s := &socket{Conn: brokenPipe{}, shaken: shaken}
		if _, err := s.Write([]byte("CONNECT")); (err != nil) != shaken {
			t.Errorf("with the handshake over: %v, Write returns %v; want an error only then", shaken, err)
		}
	}
}
