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

// sendChunks copies the origin's bytes to a stream. It sends the last chunk only if the origin has closed in order.
// yamux ends every stream with io.EOF, so without chunks a cut response would look complete.
func sendChunks(stream io.Writer, origin io.Reader) {
	chunks := httputil.NewChunkedWriter(stream)
	if _, err := io.Copy(chunks, origin); err == nil {
		_ = chunks.Close()
	}
}

// A chunkedStream reads what sendChunks has sent. Without the last chunk, it ends with io.ErrUnexpectedEOF.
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
