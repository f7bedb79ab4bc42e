package router

import (
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// continueTimeout is how long an upload waits for a service that does not answer "Expect: 100-continue".
const continueTimeout = time.Second

// relayContinue prepares a request with "Expect: 100-continue" for a ReverseProxy, so that the client gets either one
// 100 Continue or the service's refusal. It returns any other request as it is.
//
// The server sends 100 Continue at the first read of the body, unless the response has begun. The transport reads the
// body even after a refusal, if the service keeps the connection open. So that read must wait until the refusal has
// been passed on.
func relayContinue(w http.ResponseWriter, req *http.Request) (http.ResponseWriter, *http.Request) {
	if req.Header.Get("Expect") == "" {
		return w, req
	}

	relayed := make(chan struct{})
	body := &expectedBody{ReadCloser: req.Body, relayed: relayed}
	trace := &httptrace.ClientTrace{GotFirstResponseByte: func() { body.answered.Store(true) }}

	req = req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
	req.Body = body
	return continueWriter{w, sync.OnceFunc(func() { close(relayed) })}, req
}

// An expectedBody is the body of a request whose client waits for 100 Continue.
type expectedBody struct {
	io.ReadCloser
	answered  atomic.Bool     // the service's answer has begun to arrive
	relayed   <-chan struct{} // closed once the proxy has handled that answer's status
	firstRead sync.Once
}

func (b *expectedBody) Read(p []byte) (int, error) {
	b.firstRead.Do(func() {
		if !b.answered.Load() {
			return
		}
		select {
		case <-b.relayed:
		case <-time.After(continueTimeout): // the answer has broken off
		}
	})
	return b.ReadCloser.Read(p)
}

// A continueWriter drops the service's 100 Continue, since the server sends its own.
type continueWriter struct {
	http.ResponseWriter
	onStatus func()
}

func (w continueWriter) WriteHeader(status int) {
	if status != http.StatusContinue {
		w.ResponseWriter.WriteHeader(status)
	}
	w.onStatus()
}

// Unwrap lets an http.ResponseController flush and hijack the connection.
func (w continueWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
