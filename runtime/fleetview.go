package fold

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// FleetStatus describes a fold's membership of a fleet; see package fleet.
type FleetStatus struct {
	Name    string            `json:"name"`
	Labels  map[string]string `json:"labels,omitempty"`
	Version string            `json:"version"`
	// Nodes is the size of the roster at the last heartbeat, which was at Heartbeat.
	Nodes     uint64    `json:"nodes"`
	Heartbeat time.Time `json:"heartbeat,omitzero"`
	// Strict is true for a node with strict readiness. Without another heartbeat, it is not ready after ReadyUntil.
	Strict     bool      `json:"strict,omitempty"`
	ReadyUntil time.Time `json:"ready_until,omitzero"`
	// Error is why the node has not joined, or why its last heartbeat failed.
	Error string `json:"error,omitempty"`
	Hint  string `json:"hint,omitempty"`
}

// ReportFleet sets Status.Fleet. It is for package fleet.
func (f *Fold) ReportFleet(s FleetStatus) { f.fleet.Store(&s) }

// Received returns a page of the record of which kinds of messages the fold has received. It is for package fleet.
func (f *Fold) Received(page uint64) []byte { return f.follower.Receipts.Page(page) }

// Held is the result of Fold.Held.
type Held struct {
	protocol.Holding
	// Value is the key's newest raw value. Code and Detail say why it was rejected.
	Value  []byte
	Code   RejectCode
	Detail string
	// Keeps is true if the key's table keeps a row that ages out.
	Keeps bool
}

// Held returns what the fold holds for a NATS key, whichever table it belongs to. It is for package fleet.
func (f *Fold) Held(key string) (h Held, err error) {
	published := f.follower.Status() // first, since Peek sees a commit only when it is published
	s, err := f.snapshot()
	if err != nil {
		return h, fmt.Errorf("read key %q: %w", key, err)
	}
	defer func() { err = cmp.Or(err, s.Close()) }()
	t := f.sink.table(key)
	h.Follows, h.Keeps = t != nil && f.o.Scope.Contains(key), t != nil && !t.drops()
	h.Cursor = min(published.Cursor.Revision(), s.Cursor().Revision())
	if err := h.read(s, key); err != nil {
		return h, fmt.Errorf("read key %q: %w", key, err)
	}
	if halt, ok := errors.AsType[*HaltError](published.Err); ok && halt.Rejection.Key == key { // it was never stored
		h.Revision, h.UnixNano, h.Value, h.Rejected, h.Code = halt.Rejection.Revision, 0, nil, true, halt.Rejection.Code
		h.Detail = halt.Rejection.Detail()
	}
	return h, nil
}

func (h *Held) read(g store.Snapshot, key string) error {
	facts, err := layout.ReadFacts(g, g.Cursor())
	if err != nil {
		return err
	}
	h.Log, h.Newest = facts.Log.CreatedUnixNano, facts.LastMessage().UnixNano
	var data store.Value
	defer data.Release()
	if ok, err := g.Get(store.AppendKey(nil, store.SpaceData, key), &data); err != nil || !ok {
		return err
	}
	rec, err := store.ParseRecord(data.Bytes)
	if err != nil {
		return err
	}
	h.Revision, h.UnixNano, h.Value = rec.Version.Seq(), rec.UnixNano, bytes.Clone(rec.Value)
	why, err := layout.Rejection(g, key)
	if h.Rejected = why != nil; !h.Rejected {
		return err
	}
	r, err := parseRejection(why)
	if err == nil {
		h.Code, h.Detail = r.Code, r.Detail()
	}
	return err
}
