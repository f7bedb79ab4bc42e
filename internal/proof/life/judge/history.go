package judge

import (
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// history holds the records of a life, arranged for the checks. Each list of records is ordered by their start.
type history struct {
	buckets   Buckets
	byKind    map[record.Kind][]record.Record
	processes []*process
	byProcess map[string]*process

	// writes has the acknowledged writes of each key in the bucket edge.
	writes map[string][]write
	// stored has the revision of each value that was acknowledged or read.
	stored map[value]uint64
	// deleting has the time at which the first delete of a key was sent.
	deleting map[string]time.Time
}

// process is one run of a node's program.
type process struct {
	started record.Record
	// earlier is the process that had the store before, if any.
	earlier *process
	byKind  map[record.Kind][]record.Record
	// views has the reads of the bucket edge that did not fail, ordered by their start.
	views []*record.View
}

func (p *process) String() string { return p.started.Process }

type write struct {
	record.Row
	acknowledged time.Time
}

type value struct{ key, stamp string }

func newHistory(records []record.Record, buckets Buckets) *history {
	h := &history{
		buckets: buckets, byKind: map[record.Kind][]record.Record{}, byProcess: map[string]*process{},
		writes: map[string][]write{}, stored: map[value]uint64{}, deleting: map[string]time.Time{},
	}
	records = slices.Clone(records)
	slices.SortStableFunc(records, func(a, b record.Record) int { return a.Start.Compare(b.Start) })
	latest := map[string]*process{} // by node
	for _, r := range records {
		h.byKind[r.Kind] = append(h.byKind[r.Kind], r)
		if r.Kind == record.Damage {
			delete(latest, r.Node)
		}
		if r.Kind == record.Started {
			p := &process{started: r, earlier: latest[r.Node], byKind: map[record.Kind][]record.Record{}}
			h.processes = append(h.processes, p)
			h.byProcess[r.Process], latest[r.Node] = p, p
		}
		if p := h.byProcess[r.Process]; p != nil {
			p.add(r)
		}
		h.learn(r)
	}
	for _, p := range h.processes {
		slices.SortStableFunc(p.views, func(a, b *record.View) int { return a.Start.Compare(b.Start) })
	}
	for _, rows := range buckets {
		for _, row := range rows {
			h.stored[value{row.Key, row.Stamp}] = row.Rev
		}
	}
	return h
}

func (p *process) add(r record.Record) {
	p.byKind[r.Kind] = append(p.byKind[r.Kind], r)
	if r.View != nil && r.View.Err == "" && r.Kind != record.Load && r.Kind != record.Campaign && r.Kind != record.RegistrySync {
		p.views = append(p.views, r.View)
	}
}

// learn takes from a record what it proves about the buckets.
func (h *history) learn(r record.Record) {
	for _, row := range r.Wrote {
		if _, known := h.deleting[row.Key]; r.Kind == record.Deleting && !known {
			h.deleting[row.Key] = r.Start
		}
		if r.Err == "" && row.Rev > 0 {
			h.stored[value{row.Key, row.Stamp}] = row.Rev
			h.writes[row.Key] = append(h.writes[row.Key], write{Row: row, acknowledged: r.End})
		}
	}
	if r.View == nil {
		return
	}
	for _, row := range r.View.Rows {
		if row.Rev > 0 && row.Stamp != "" {
			h.stored[value{row.Key, row.Stamp}] = row.Rev
		}
	}
}

// succeeded returns the calls of a kind that returned nil, and after which the node could read.
func (h *history) succeeded(kind record.Kind) (calls []record.Record) {
	for _, r := range h.byKind[kind] {
		if r.Err == "" && r.View != nil && r.View.Err == "" {
			calls = append(calls, r)
		}
	}
	return calls
}

// due selects the writes that a read must show.
type due func(write) bool

func acknowledgedBefore(t time.Time) due {
	return func(w write) bool { return w.acknowledged.Before(t) }
}

// lacks describes a due write that a view of p does not show. It returns "" if the view has each of them, or later values.
func (h *history) lacks(p *process, v *record.View, isDue due) string {
	for _, row := range v.Rows {
		if !p.started.Scope.Has(row.Key) {
			continue
		}
		var newest record.Row
		for _, w := range h.writes[row.Key] {
			if w.Rev > newest.Rev && !w.Invalid && isDue(w) {
				newest = w.Row
			}
		}
		if stale := h.olderThan(newest, row, v.End); stale != "" {
			return stale
		}
	}
	return ""
}

// olderThan describes how a row that was read by a time is older than a write. It returns "" if it is not.
func (h *history) olderThan(written, read record.Row, at time.Time) string {
	mayBeAbsent := written.Rev == 0 || written.Deleted || h.mayBeDeleted(read.Key, at)
	peeked, known := h.stored[value{read.Key, read.Peeked}]
	switch {
	case read.Rev == 0 && !mayBeAbsent:
		return fmt.Sprintf("%s is absent, though revision %d is due", read.Key, written.Rev)
	case read.Rev > 0 && read.Rev < written.Rev:
		return fmt.Sprintf("%s is read at revision %d, though %d is due", read.Key, read.Rev, written.Rev)
	case read.Peeked == "" && !mayBeAbsent:
		return fmt.Sprintf("Peek does not find %s, though revision %d is due", read.Key, written.Rev)
	case read.Peeked != "" && known && peeked < written.Rev:
		return fmt.Sprintf("Peek returns %s at revision %d, though %d is due", read.Key, peeked, written.Rev)
	}
	return ""
}

func (h *history) mayBeDeleted(key string, at time.Time) bool {
	sent, ok := h.deleting[key]
	return ok && sent.Before(at)
}

// clock formats a time as the logs of the nodes do.
func clock(t time.Time) string { return t.Format("15:04:05.000") }
