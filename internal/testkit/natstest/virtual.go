package natstest

import (
	"bytes"
	"errors"
	"net"
	"regexp"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
)

// inBubble is true while Virtual runs a test.
var inBubble atomic.Bool

// Virtual runs a test on virtual time, which passes only while every goroutine waits. So no timeout expires because the
// machine is slow. A server that the test starts has no socket: reach it with [Server.Connect] or [Server.Route].
//
// The test must not be parallel, and can have no subtests. Time stands still while a goroutine waits for a mutex, so hold
// things up with channels. Two events have the same time unless the test sleeps between them.
func Virtual(t *testing.T, test func(*testing.T)) {
	t.Helper()
	inBubble.Store(true)
	defer inBubble.Store(false)
	emptyTimerPool()
	defer emptyTimerPool()
	synctest.Test(t, func(t *testing.T) {
		// Some goroutines of a stopped server still sleep, and none may outlive the bubble. This cleanup runs last.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t)
	})
}

// emptyTimerPool empties the sync.Pool in which nats.go keeps timers. A timer must not enter or leave a bubble.
func emptyTimerPool() {
	runtime.GC()
	runtime.GC()
}

// IsVirtual reports whether the server was started inside [Virtual].
func (s *Server) IsVirtual() bool { return s.virtual }

// Route returns the option that a connection needs to reach the server. On real time it changes nothing.
func (s *Server) Route() nats.Option {
	if !s.virtual {
		return func(*nats.Options) error { return nil }
	}
	return nats.InProcessServer(pipes{s})
}

// pipes connects to a server, also after its restart.
type pipes struct{ server *Server }

func (p pipes) InProcessConn() (net.Conn, error) {
	srv := Raw(p.server)
	if srv == nil {
		return nil, errors.New("natstest: server is stopped")
	}
	return srv.InProcessConn()
}

// Tap returns an option like Route for a server on virtual time. The connection's writes go through write, and each part of what
// it reads is passed to read, which may change it in place. Either may be nil.
func (s *Server) Tap(write func(c net.Conn, p []byte) (int, error), read func(p []byte)) nats.Option {
	return nats.InProcessServer(tappedPipes{pipes{s}, tappedConn{write: write, read: read}})
}

// Replicas makes one server on virtual time play a stream with three replicas, for the connections that have its Tap.
type Replicas struct {
	// Claimed makes the stream's info report three replicas.
	Claimed atomic.Bool
	// Electing keeps the requests for that info from the server, as when the stream has no primary.
	Electing atomic.Bool
	// Silent drops heartbeats and all other status messages, as when the consumers' server has been killed.
	Silent atomic.Bool
}

// Tap returns the option that connects to the server.
func (r *Replicas) Tap(s *Server, stream string) nats.Option {
	status := regexp.MustCompile(`HMSG \S+ (\d+) [^\r]*\r\nNATS/1\.0 \d`)
	return s.Tap(func(c net.Conn, p []byte) (int, error) {
		if r.Electing.Load() {
			p = bytes.ReplaceAll(p, []byte("STREAM.INFO."+stream+" "), []byte("STREAM.NONE."+stream+" "))
		}
		return c.Write(p)
	}, func(p []byte) {
		if r.Claimed.Load() && bytes.Contains(p, []byte("stream_info_response")) && bytes.Contains(p, []byte(`"name":"`+stream+`"`)) {
			copy(p, bytes.ReplaceAll(p, []byte(`"num_replicas":1`), []byte(`"num_replicas":3`)))
		}
		if r.Silent.Load() {
			for _, at := range status.FindAllSubmatchIndex(p, -1) {
				copy(p[at[2]:at[3]], "0000000000") // no subscription has this number
			}
		}
	})
}

type tappedPipes struct {
	pipes
	tap tappedConn
}

func (p tappedPipes) InProcessConn() (c net.Conn, err error) {
	if p.tap.Conn, err = p.pipes.InProcessConn(); err != nil {
		return nil, err
	}
	return &p.tap, nil
}

type tappedConn struct {
	net.Conn
	write func(net.Conn, []byte) (int, error)
	read  func([]byte)
}

func (c tappedConn) Write(p []byte) (int, error) {
	if c.write == nil {
		return c.Conn.Write(p)
	}
	return c.write(c.Conn, p)
}

func (c tappedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.read != nil {
		c.read(p[:n])
	}
	return n, err
}
