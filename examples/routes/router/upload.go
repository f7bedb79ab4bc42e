package router

import (
	"io"
	"net/http"
	"sync/atomic"
)

// An upload is a request's body that records whether anything has asked for it.
type upload struct {
	io.ReadCloser
	isHTTP2       bool
	began, closed atomic.Bool
}

func (u *upload) Read(p []byte) (int, error) {
	if u.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	u.began.Store(true)
	return u.ReadCloser.Read(p)
}

// Close must not wait for a client that sends nothing. Closing an HTTP/1 body would, and closing an HTTP/2 body ends
// the Read for which the transport waits.
func (u *upload) Close() error {
	u.closed.Store(true)
	if u.isHTTP2 {
		return u.ReadCloser.Close()
	}
	return nil
}
