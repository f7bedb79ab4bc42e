package server

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
)

// minCompressBytes is the smallest response that is compressed, in bytes. Acknowledgments are always smaller.
const minCompressBytes = 4 << 10

// withStreamWriters buffers both directions of an append session, where each acknowledgment would otherwise be a packet. It also lets
// reads write whole messages directly.
func withStreamWriters(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch q.URL.Path {
		case novav1connect.DataPlaneServiceAppendSessionProcedure:
		case novav1connect.DataPlaneServiceReadProcedure:
			w.Header().Set("X-Accel-Buffering", "no") // nginx would hold back the records of a read that follows
			d := &directWriter{w: w, c: http.NewResponseController(w)}
			next.ServeHTTP(w, q.WithContext(context.WithValue(q.Context(), directKey{}, d)))
			return
		default:
			next.ServeHTTP(w, q)
			return
		}
		h := &bufferedResponse{ResponseWriter: w, c: http.NewResponseController(w)}
		q = q.WithContext(context.WithValue(q.Context(), bufferedKey{}, h))
		q.Body = struct {
			io.Reader
			io.Closer
		}{bufio.NewReaderSize(q.Body, 16<<10), q.Body}
		next.ServeHTTP(h, q)
	})
}

type bufferedKey struct{}

// bufferedResponse is a response that is flushed only when its buffer is full, when the handler returns, and by send.
type bufferedResponse struct {
	http.ResponseWriter
	c       *http.ResponseController
	waiting bool // something was flushed since send
}

// Flush only notes that there is something to send.
func (h *bufferedResponse) Flush() { h.waiting = true }

func (h *bufferedResponse) Unwrap() http.ResponseWriter { return h.ResponseWriter }

// send flushes the response. Only the writing goroutine may call it.
func (h *bufferedResponse) send() {
	if h == nil || !h.waiting {
		return
	}
	h.waiting = false
	_ = h.c.Flush() // a lost connection cancels the request's context
}

// keepOpen lifts the deadline of the request's body: an open session may be idle for any time.
func (h *bufferedResponse) keepOpen() {
	if h != nil {
		_ = h.c.SetReadDeadline(time.Time{}) // where it fails, none was set
	}
}

// bufferedOf returns the buffered response of a session, or nil.
func bufferedOf(ctx context.Context) *bufferedResponse {
	h, _ := ctx.Value(bufferedKey{}).(*bufferedResponse)
	return h
}

type directKey struct{}

// directWriter writes the messages of a read in wire format. Connect, gRPC and gRPC-Web share the five-byte envelope. connect-go
// still writes the headers, the first message and the trailers. For the rest it would copy each message twice and send it in
// two parts.
type directWriter struct {
	w http.ResponseWriter
	c *http.ResponseController
}

// directOf returns the directWriter of a read, or nil.
func directOf(ctx context.Context) *directWriter {
	d, _ := ctx.Value(directKey{}).(*directWriter)
	return d
}

// envelope is the size of the prefix of each message.
const envelope = 5

// write sends a message whose first bytes are reserved for the envelope.
func (d *directWriter) write(message []byte) error {
	message[0] = 0 // not compressed
	binary.BigEndian.PutUint32(message[1:], uint32(len(message)-envelope))
	_, err := d.w.Write(message)
	if err == nil {
		err = d.c.Flush()
	}
	if err != nil { // the client is gone
		return connect.NewError(connect.CodeCanceled, fmt.Errorf("write a message: %w", err))
	}
	return nil
}
