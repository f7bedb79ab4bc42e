package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
)

// keepAlive is the longest time between two comment lines, which keep proxies from closing an idle event stream.
const keepAlive = 15 * time.Second

func wantsEvents(q *http.Request) bool {
	return q.Method == http.MethodGet && strings.Contains(q.Header.Get("Accept"), "text/event-stream")
}

// retriesAsEvent reports whether a problem must be sent as an event: it is temporary, and the request is the reconnect of an
// EventSource, which gives up for good on any status but 200.
func retriesAsEvent(q *http.Request, e *nova.Error) bool {
	temporary := statusOf(e) == http.StatusServiceUnavailable || statusOf(e) == http.StatusTooManyRequests
	return temporary && wantsEvents(q) && q.Header.Get("Last-Event-ID") != ""
}

// sendEvents follows the stream and sends an event for each record. An id is the number of the next record.
func (s *Server) sendEvents(ctx context.Context, e *events, st *node.Stream, r readQuery) error {
	// A read from a time resumes by that time until it has a record: those after the tail may still be too old.
	e.format, e.checked, e.needsID = r.format, r.start.Heartbeats, r.start.Kind != node.FromTime
	stop := e.keepAlive(min(keepAlive, s.o.UnaryTimeout))
	next, err := st.Read(ctx, r.start, r.count, true, s.countReads(st.Addr().Namespace, e))
	stop()
	if !e.begun {
		return err
	}
	if nova.As(err, nova.CodeHistoryChanged) != nil { // so that the reconnect of an EventSource is refused
		_ = e.printf("id: %d-%d\n\n", next.SeqNum, next.Timestamp)
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		e.fail(node.ErrorOf(ownDeadline(ctx, err)))
	}
	return nil
}

// events writes records as server-sent events.
type events struct {
	format  format
	checked bool   // ids have a time, and heartbeats are events
	needsID bool   // the client has no position to resume from yet
	lastID  string // of the request

	mu    sync.Mutex // between the read and keepAlive
	w     http.ResponseWriter
	begun bool
}

func eventsTo(w http.ResponseWriter, q *http.Request) *events {
	return &events{w: w, lastID: q.Header.Get("Last-Event-ID")}
}

func (e *events) printf(format string, args ...any) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.begun {
		e.begun = true
		e.w.Header().Set("Content-Type", "text/event-stream; charset=utf-8") // some clients assume Latin-1
		e.w.Header().Set("Cache-Control", "no-store")
		e.w.Header().Set("X-Accel-Buffering", "no") // for nginx
	}
	_, err := fmt.Fprintf(e.w, format, args...)
	return err
}

// Take writes an event for each record. A read that begins at the tail gets an id without data, which sets the client's
// Last-Event-ID and fires no event.
func (e *events) Take(rs node.Records) error {
	needsID := e.needsID
	e.needsID = false
	if len(rs.Records) == 0 && needsID {
		if err := e.printf("id: %s\n\n", e.id(rs.First, rs.Previous)); err != nil {
			return err
		}
	}
	switch {
	case len(rs.Records) == 0 && e.checked:
		return e.printf("event: heartbeat\ndata: {}\n\n")
	case len(rs.Records) == 0:
		return e.printf("") // begins the response
	}
	for i := range rs.Records {
		seq := rs.First + uint64(i)
		one, err := e.format.record(seq, &rs.Records[i])
		if err != nil {
			return err
		}
		b, err := json.Marshal(one) // has no line break
		if err != nil {
			return err
		}
		if err := e.printf("id: %s\ndata: %s\n\n", e.id(seq+1, rs.Records[i].Timestamp), b); err != nil {
			return err
		}
	}
	return nil
}

// id returns the id from which a reconnect resumes.
func (e *events) id(next uint64, previous int64) string {
	if e.checked {
		return fmt.Sprintf("%d-%d", next, previous)
	}
	return strconv.FormatUint(next, 10)
}

// fail ends the response with an event named problem. A copy follows under the deprecated name error, which EventSource also
// uses for a lost connection.
func (e *events) fail(problem *nova.Error) {
	b, err := json.Marshal(problemJSONOf(e.w, problem))
	if err != nil {
		return
	}
	id := ""
	if !e.begun && e.lastID != "" { // a first event without an id could reset the client's position
		id = "id: " + e.lastID + "\n"
	}
	_ = e.printf("%sevent: problem\ndata: %s\n\nevent: error\ndata: %s\n\n", id, b, b) // a client that is gone needs no answer
}

// Pause flushes the response.
func (e *events) Pause() error { return e.flush("") }

// flush writes text and sends it, if the response has begun.
func (e *events) flush(text string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.begun {
		return nil
	}
	if _, err := e.w.Write([]byte(text)); err != nil {
		return err
	}
	return http.NewResponseController(e.w).Flush()
}

// keepAlive sends comment lines until stop is called.
func (e *events) keepAlive(every time.Duration) (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(every); ; {
			select {
			case <-tick:
				_ = e.flush(": keep-alive\n\n") // a lost connection cancels the read
			case <-done:
				return
			}
		}
	})
	return func() { close(done); wg.Wait() }
}
