package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
)

// Limits of one JSON response and of a long poll.
const (
	maxJSONRecords = 1000
	maxJSONBytes   = 1 << 20
	// maxWait is less than proxies wait for a response by default: 60 s in nginx, and 50 s in Debian's HAProxy. A
	// proxy that gives up counts the server as failed.
	maxWait = 45 * time.Second
)

// errFull ends a read whose response is complete.
var errFull = errors.New("response is full")

// readQuery holds the parameters of a read.
type readQuery struct {
	start  node.Start
	count  uint64
	bytes  int
	wait   time.Duration
	events bool
	format format
}

func (s *Server) getRecords(w http.ResponseWriter, q *http.Request) (any, error) {
	st, err := s.streamOf(w, q, VerbRead)
	if err != nil {
		return nil, err
	}
	r, err := parseRead(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel, err := s.startRead(q.Context())
	if err != nil {
		return nil, err
	}
	defer cancel()
	var out any
	if r.events {
		err = s.sendEvents(ctx, eventsTo(w, q), st, r)
	} else {
		stats := Read{Namespace: st.Addr().Namespace}
		if out, err = s.pollRecords(ctx, st, r, &stats); err == nil && stats.Records > 0 && s.o.Events.Read != nil {
			s.o.Events.Read(stats)
		}
	}
	if err != nil && endedByServer(ctx) {
		err = context.Cause(ctx)
	}
	return out, err
}

func parseRead(q *http.Request) (r readQuery, err error) {
	v := q.URL.Query()
	number := func(name string) (n uint64, there bool) {
		text := v.Get(name)
		if text == "" || err != nil {
			return 0, false
		}
		if n, err = strconv.ParseUint(text, 10, 63); err != nil {
			err = fmt.Errorf("%w: %s=%q is not a number", nova.ErrInvalid, name, text)
		}
		return n, err == nil
	}
	starts := 0
	for i, name := range []string{"seq_num", "tail_offset", "timestamp"} {
		if n, there := number(name); there {
			r.start.Kind, r.start.N = node.StartKind(i), n
			starts++
		}
	}
	r.count, _ = number("count")
	bytes, _ := number("bytes")
	seconds, _ := number("wait")
	previous, _ := number("previous_timestamp")
	r.start.Previous = int64(previous)
	if err == nil && previous > 0 && r.start.Kind != node.FromSeq {
		err = fmt.Errorf("%w: previous_timestamp needs seq_num", nova.ErrInvalid)
	}
	if err == nil && starts > 1 {
		err = fmt.Errorf("%w: give only one of seq_num, tail_offset and timestamp", nova.ErrInvalid)
	}
	if err != nil {
		return r, err
	}
	r.start.Clamp, err = flag(v, "clamp")
	r.bytes = int(min(cmp.Or(bytes, maxJSONBytes), maxJSONBytes))
	r.wait = min(time.Duration(min(seconds, 3600))*time.Second, maxWait)
	if err == nil {
		r.format, err = formatOf(v)
	}
	if r.events = wantsEvents(q); err == nil && r.events {
		err = r.parseEvents(v, q.Header.Get("Last-Event-ID"))
	}
	return r, err
}

// parseEvents reads what only an event stream has.
func (r *readQuery) parseEvents(v url.Values, lastID string) (err error) {
	if v.Has("bytes") || v.Has("wait") {
		return fmt.Errorf("%w: bytes and wait do not apply to an event stream", nova.ErrInvalid)
	}
	if lastID != "" {
		number, previous, timed := strings.Cut(lastID, "-")
		r.start = node.Start{Clamp: r.start.Clamp && !timed} // a checked read resumes without a gap
		if r.start.N, err = strconv.ParseUint(number, 10, 64); err == nil && timed {
			r.start.Previous, err = strconv.ParseInt(previous, 10, 64)
		}
		if err != nil {
			return fmt.Errorf("%w: Last-Event-ID %q is not a number, or a number and a time", nova.ErrInvalid, lastID)
		}
	}
	r.start.Heartbeats, err = flag(v, "checked")
	return err
}

func flag(v url.Values, name string) (bool, error) {
	text, there := v[name]
	if !there {
		return false, nil
	}
	if text[0] == "" {
		return true, nil
	}
	b, err := strconv.ParseBool(text[0])
	if err != nil {
		return false, fmt.Errorf("%w: %s=%q is neither true nor false", nova.ErrInvalid, name, text[0])
	}
	return b, nil
}

// recordsJSON is the response to a read. The next read starts at Next.
type recordsJSON struct {
	Records []recordJSON `json:"records"`
	Next    positionJSON `json:"next"`
}

// pollOut collects the records of one response.
type pollOut struct {
	node.Each
	pause func() error
}

// Pause ends the read if it should not wait for more records.
func (p pollOut) Pause() error { return p.pause() }

// pollRecords reads the records of one response and counts them in stats. If there are none, it waits up to r.wait.
func (s *Server) pollRecords(ctx context.Context, st *node.Stream, r readQuery, stats *Read) (any, error) {
	limit := min(cmp.Or(r.count, maxJSONRecords), maxJSONRecords)
	out := recordsJSON{Records: []recordJSON{}}
	size, reached := 0, false
	take := func(rs node.Records) error {
		reached = true // an empty call means that the tail was reached
		for i := range rs.Records {
			rec := &rs.Records[i]
			if size += rec.Bytes(); size > r.bytes && len(out.Records) > 0 {
				return errFull
			}
			one, err := r.format.record(rs.First+uint64(i), rec)
			if err != nil {
				return err
			}
			out.Records = append(out.Records, one)
			stats.Records++
			stats.Bytes += int64(rec.Bytes())
		}
		return nil
	}
	pause := func() error {
		if r.wait > 0 && len(out.Records) > 0 {
			return errFull // a long poll returns as soon as it has a record
		}
		return nil
	}
	reading := ctx
	if r.wait > 0 {
		var cancel context.CancelFunc
		reading, cancel = context.WithTimeout(ctx, r.wait)
		defer cancel()
	}
	next, err := st.Read(reading, r.start, limit, r.wait > 0, pollOut{take, pause})
	waited := errors.Is(err, context.DeadlineExceeded) && reading.Err() != nil && ctx.Err() == nil
	switch {
	case waited && !reached:
		return nil, fmt.Errorf("%w: no response from the log within the wait time", nats.ErrTimeout) // next is not known
	case err != nil && !errors.Is(err, errFull) && !waited:
		return nil, err
	}
	out.Next = jsonOf(next)
	if n := len(out.Records); n > 0 {
		last := &out.Records[n-1]
		out.Next = positionJSON{SeqNum: last.SeqNum + 1, Timestamp: last.Timestamp}
	}
	return out, nil
}
