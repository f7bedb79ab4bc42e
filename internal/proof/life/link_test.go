package life

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"
)

// linkToEcho returns a link to a server that sends back what it gets.
func linkToEcho(t *testing.T, q quality) *link {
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
				_, _ = io.Copy(c, c) // until the link closes it
			}()
		}
	}()
	l, err := newLink(q, server.Addr().String)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.close)
	return l
}

func dial(t *testing.T, l *link) net.Conn {
	t.Helper()
	c, err := net.DialTimeout("tcp", l.addr(), patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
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

func TestLinksAreAsSlowAsTheySay(t *testing.T) {
	const size, least = 25_000, 40 * time.Millisecond
	for _, q := range []quality{{delay: least / 2}, {bitsPerSecond: 5_000_000}} {
		c := dial(t, linkToEcho(t, q))
		began := time.Now()
		if ok := echoes(c, size); !ok || time.Since(began) < least {
			t.Errorf("%+v: the echo was right: %t, after %v; want at least %v", q, ok, time.Since(began), least)
		}
	}
}

func TestLinkIsCutAndMended(t *testing.T) {
	l := linkToEcho(t, near)
	old := dial(t, l)
	if !echoes(old, 1) {
		t.Fatal("a new link carries nothing")
	}
	l.set(refusing)
	if echoes(old, 1) || echoes(dial(t, l), 1) {
		t.Error("a link that is cut carries bytes")
	}
	l.set(carrying)
	if !echoes(dial(t, l), 1) {
		t.Error("a link that is mended carries nothing")
	}
}
