package natstest

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// relayToEcho returns a relay to a server that sends back what it gets.
func relayToEcho(t *testing.T, q Quality) *Relay {
	t.Helper()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	go func() {
		for {
			c, err := server.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, c) // until the relay closes it
			}()
		}
	}()
	r, err := StartRelay(q, server.Addr().String)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

func dialRelay(t *testing.T, r *Relay) net.Conn {
	t.Helper()
	c, err := net.DialTimeout("tcp", r.Addr(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return c
}

// echoes reports whether size bytes come back.
func echoes(c net.Conn, size int) bool {
	sent, got := bytes.Repeat([]byte("x"), size), make([]byte, size)
	if _, err := c.Write(sent); err != nil {
		return false
	}
	_, err := io.ReadFull(c, got)
	return err == nil && bytes.Equal(got, sent)
}

func TestRelaysAreAsSlowAsTheySay(t *testing.T) {
	const size, least = 25_000, 40 * time.Millisecond
	for _, q := range []Quality{{Delay: least / 2}, {BitsPerSecond: 5_000_000}} {
		c := dialRelay(t, relayToEcho(t, q))
		began := time.Now()
		if ok := echoes(c, size); !ok || time.Since(began) < least {
			t.Errorf("%+v: the echo was right: %t, after %v; want at least %v", q, ok, time.Since(began), least)
		}
	}
}

func TestRelayIsCutAndMended(t *testing.T) {
	r := relayToEcho(t, Quality{})
	old := dialRelay(t, r)
	if !echoes(old, 1) {
		t.Fatal("a new relay carries nothing")
	}
	r.Set(Refusing)
	if echoes(old, 1) || echoes(dialRelay(t, r), 1) {
		t.Error("a relay that is cut carries bytes")
	}
	r.Set(Carrying)
	if !echoes(dialRelay(t, r), 1) {
		t.Error("a relay that is mended carries nothing")
	}
}

func TestRelayFindsAMarkerInPiecesOnce(t *testing.T) {
	r := relayToEcho(t, Quality{})
	c, calls := dialRelay(t, r), make(chan struct{}, 3)
	r.At("xxx", func() { calls <- struct{}{} })
	for i, want := range []int{0, 1, 1} {
		if !echoes(c, 2) || len(calls) != want {
			t.Fatalf("%d calls after piece %d, want an echo and %d", len(calls), i, want)
		}
	}
}

func TestRelayResumesEachFlowAfterItsLag(t *testing.T) {
	r := relayToEcho(t, Quality{})
	system, other := dialRelay(t, r), dialRelay(t, r)
	info := []byte("INFO {" + systemRoute + "}")
	if _, err := system.Write(info); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(system, info); err != nil {
		t.Fatal(err)
	}
	asked := make(chan Flow, 4)
	resume := r.StallFlows(func(f Flow) time.Duration {
		asked <- f
		if f.System {
			return time.Hour
		}
		return 0
	})
	echoed := make(chan bool, 1)
	go func() { echoed <- echoes(system, 1) }()
	resume()
	if got := testkit.Receive(t, "the lag of the system route", asked); !got.System {
		t.Errorf("the system route is %+v, want System", got)
	}
	if !echoes(other, 1) {
		t.Error("a flow without a lag carries nothing")
	}
	r.Close()
	if testkit.Receive(t, "the end of the system route", echoed) {
		t.Error("the system route has carried bytes during its lag")
	}
}
