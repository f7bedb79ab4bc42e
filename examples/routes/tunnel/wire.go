package main

import (
	"fmt"
	"io"
	"net"
	"net/http/httputil"
	"sync/atomic"
	"time"

	"github.com/hashicorp/yamux"
)

const (
	// protocol is what an agent upgrades its HTTP connection to.
	protocol = "yamux"

	// Each end sends a ping at this interval, and closes the tunnel once it has received no byte for maxSilence.
	pingInterval = 2 * time.Second
	maxSilence   = 10 * time.Second

	// streamWindow is how much a stream may send ahead of its reader. It limits a transfer's rate, and what a slow
	// visitor holds in the router's memory.
	streamWindow = 2 << 20
)

var errSilent = fmt.Errorf("the other end has sent nothing for %v", maxSilence)

// newSession starts one end of a tunnel. start is yamux.Client or yamux.Server.
//
// On a slow link, a ping or a new stream can wait for minutes behind data. So yamux must not time them.
func newSession(
	conn io.ReadWriteCloser, start func(io.ReadWriteCloser, *yamux.Config) (*yamux.Session, error),
) (*yamux.Session, error) {
	config := yamux.DefaultConfig()
	config.EnableKeepAlive = false
	config.LogOutput = io.Discard // it warns of harmless late frames; both ends log the error that ends a session
	config.MaxStreamWindowSize = streamWindow
	config.StreamOpenTimeout = 0
	config.ConnectionWriteTimeout = time.Hour // this one can't be turned off
	session, err := start(&watchedConn{ReadWriteCloser: conn}, config)
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			select {
			case <-session.CloseChan():
				return
			case <-time.After(pingInterval):
				go session.Ping() // a late answer must not hold up the next ping
			}
		}
	}()
	return session, nil
}

// A watchedConn closes when a read has waited for maxSilence. The agent's connection has no SetReadDeadline.
type watchedConn struct {
	io.ReadWriteCloser
	silent atomic.Bool
}

func (c *watchedConn) Read(p []byte) (int, error) {
	timer := time.AfterFunc(maxSilence, func() {
		c.silent.Store(true)
		_ = c.Close()
	})
	n, err := c.ReadWriteCloser.Read(p)
	if !timer.Stop() {
		err = errSilent
	}
	return n, err
}

// Write gives the same reason as Read, since yamux reports whichever fails first.
func (c *watchedConn) Write(p []byte) (int, error) {
	n, err := c.ReadWriteCloser.Write(p)
	if err != nil && c.silent.Load() {
		err = errSilent
	}
	return n, err
}

// A streamListener accepts the streams that the router opens.
type streamListener struct{ *yamux.Session }

func (l streamListener) Accept() (net.Conn, error) {
	stream, err := l.AcceptStream()
	if err != nil {
		return nil, fmt.Errorf("the tunnel has closed: %w", err)
	}
	return agentStream{stream}, nil
}

// An agentStream is the agent's end of a stream. It writes chunks.
type agentStream struct{ net.Conn }

func (s agentStream) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if err == io.EOF {
		_ = s.Close() // the router has hung up, so a Write must not wait for it to read
	}
	return n, err
}

func (s agentStream) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil // an empty chunk would end the stream
	}
	if _, err := fmt.Fprintf(s.Conn, "%x\r\n%s\r\n", len(p), p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// A chunkedStream is the router's end of a stream. If it is cut, it ends with io.ErrUnexpectedEOF, where yamux alone
// would give io.EOF.
type chunkedStream struct {
	net.Conn
	chunks io.Reader
}

func (s chunkedStream) Read(p []byte) (int, error) { return s.chunks.Read(p) }

func openStream(session *yamux.Session) (net.Conn, error) {
	stream, err := session.Open()
	if err != nil {
		return nil, err
	}
	return chunkedStream{stream, httputil.NewChunkedReader(stream)}, nil
}
