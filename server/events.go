package server

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
)

// Events are optional callbacks for a server's activity. They run concurrently on the request path and must not block.
// Events about writes fire on the node that leads the stream.
type Events struct {
	// Call is called when a call ends, including a session or a read.
	Call func(Call)
	// Committed is called when the log has acknowledged a frame of batches.
	Committed func(Committed)
	// Missed is called when a conditional append is rejected because the tail is not at the expected sequence number.
	// FencedOut is called when an append is rejected because its fencing token is not the installed one.
	Missed, FencedOut func(namespace string)
	// Indefinite is called when appends fail with an unknown outcome: their batches may have been written.
	Indefinite func(namespace string, batches int)
	// Fenced is called when a fencing token is installed or cleared.
	Fenced func(namespace string)
	// Led is called when this node acquires the leadership of a stream, and LeadEnded when it loses or releases it.
	Led       func(namespace string)
	LeadEnded func(namespace string, why error)
	// Recovering is called when the log rejects or does not acknowledge a message, and the leader starts to determine what
	// was stored. Recovered is called when the leader resumes.
	Recovering func(namespace string, why error)
	Recovered  func(namespace string, took time.Duration)
	// Read is called when records have been sent to a reader.
	Read func(Read)
}

// Call describes a finished call.
type Call struct {
	// Method is the procedure, or the method and pattern of the route.
	Method string
	// Code is the Connect code's name, or "ok".
	Code string
	// Outcome is "nothing_written" or "unknown" for a failed write, and "" if the error makes no claim.
	Outcome string
	// RequestID is the ID in the log line and in the response header.
	RequestID string
	Took      time.Duration
}

// Committed describes a committed frame: one JetStream message with one or more batches.
type Committed struct {
	Namespace        string
	Batches, Records int
	// Bytes is the size of the records, as limits count it.
	Bytes int64
	// Took is the time from sending the frame to its acknowledgment.
	Took time.Duration
}

// Read describes a group of records sent to a reader.
type Read struct {
	Namespace string
	Records   int
	Bytes     int64
}

// Stats is a snapshot of a server's load.
type Stats struct {
	// Sessions and Reads count the open append sessions and reads.
	Sessions, Reads int64
	// Bytes is the size of the unacknowledged batches.
	Bytes int64
	// Leads is the number of streams that this node leads.
	Leads int
}

// Stats returns the server's current load.
func (s *Server) Stats() Stats {
	return Stats{Sessions: s.sessions.held.Load(), Reads: s.reads.held.Load(), Bytes: s.bytes.held.Load(), Leads: s.node.Leads()}
}

// nodeEvents adapts e to the node's callbacks.
func (e Events) nodeEvents() node.Events {
	return node.Events{
		Led: func(a nova.Addr) { notify(e.Led, a.Namespace) },
		LeadEnded: func(a nova.Addr, why error) {
			if e.LeadEnded != nil {
				e.LeadEnded(a.Namespace, why)
			}
		},
		Leader: func(a nova.Addr) node.LeaderEvents { return e.leaderEvents(a.Namespace) },
	}
}

func (e Events) leaderEvents(namespace string) node.LeaderEvents {
	out := node.LeaderEvents{
		Missed:  func() { notify(e.Missed, namespace) },
		Refused: func() { notify(e.FencedOut, namespace) },
		Fenced:  func(string, uint64) { notify(e.Fenced, namespace) },
	}
	if e.Committed != nil {
		out.Committed = func(c node.Committed) {
			e.Committed(Committed{Namespace: namespace, Batches: c.Batches, Records: c.Records, Bytes: c.Bytes, Took: c.Took})
		}
	}
	if e.Indefinite != nil {
		out.Indefinite = func(batches int) { e.Indefinite(namespace, batches) }
	}
	if e.Recovering != nil {
		out.Recovering = func(why error) { e.Recovering(namespace, why) }
	}
	if e.Recovered != nil {
		out.Recovered = func(took time.Duration) { e.Recovered(namespace, took) }
	}
	return out
}

func notify(f func(string), namespace string) {
	if f != nil {
		f(namespace)
	}
}

// countingOut is an Out that reports the records that pass through it.
type countingOut struct {
	node.Out
	report    func(Read)
	namespace string
}

// countReads wraps out to call Events.Read, if that is set.
func (s *Server) countReads(namespace string, out node.Out) node.Out {
	if s.o.Events.Read == nil {
		return out
	}
	return &countingOut{Out: out, report: s.o.Events.Read, namespace: namespace}
}

func (c *countingOut) Take(rs node.Records) error {
	stats := Read{Namespace: c.namespace, Records: len(rs.Records), Bytes: int64(nova.BatchBytes(rs.Records))} // invalid after Take
	err := c.Out.Take(rs)
	if err == nil && stats.Records > 0 {
		c.report(stats)
	}
	return err
}

// limiter is a semaphore that tracks its usage.
type limiter struct {
	of   *semaphore.Weighted
	held atomic.Int64
}

func newLimiter(n int64) *limiter { return &limiter{of: semaphore.NewWeighted(n)} }

func (r *limiter) Acquire(ctx context.Context, n int64) error {
	err := r.of.Acquire(ctx, n)
	if err == nil {
		r.held.Add(n)
	}
	return err
}

func (r *limiter) TryAcquire(n int64) bool {
	ok := r.of.TryAcquire(n)
	if ok {
		r.held.Add(n)
	}
	return ok
}

func (r *limiter) Release(n int64) {
	r.held.Add(-n)
	r.of.Release(n)
}
