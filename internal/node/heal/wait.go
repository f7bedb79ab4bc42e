package heal

import (
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/lease"
)

const (
	// exportWait is how long a node waits for an export that shows no progress.
	exportWait = 30 * time.Second
	// failingWait is how long it waits while all peers that reply say that their exports keep failing.
	failingWait = 10 * time.Second
	// Peers may fail one after the other, each with some progress. So a node waits for only so many leases and exporters.
	// Two leases are that of the last round, which delays the next, and that of the next.
	awaitedLeases, awaitedExporters = 2, 8
	// awaitedExports is how many new artifacts may be of no use to a node with rows, as when the bucket turns over
	// faster than a peer exports. The first may have been begun before the node asked.
	awaitedExports = 2
)

// patience decides when a node stops waiting for the export that it has asked for.
type patience struct {
	// active is the last time at which an export made progress, or had a reason to wait. It may lie ahead.
	active time.Time
	// hopeful is the last time at which a peer did not say that its exports keep failing.
	hopeful   time.Time
	leases    []uint64 // by the time of their start
	exporters []string
	// progressed is like active, but ignores leases, whose holder may be gone.
	progressed time.Time
	unusable   []string // the names of artifacts
}

func newPatience(now time.Time) *patience {
	return &patience{active: now, hopeful: now, progressed: now}
}

func (p *patience) sawUnusable(artifact string) {
	if len(p.unusable) <= awaitedExports && !slices.Contains(p.unusable, artifact) {
		p.unusable = append(p.unusable, artifact)
	}
}

// fruitless reports whether a node that has rows should follow the bucket without an artifact.
func (p *patience) fruitless(now time.Time) bool {
	return now.Sub(p.progressed) > exportWait || len(p.unusable) > awaitedExports
}

func (p *patience) sawReply(now time.Time, r reply) {
	if !r.failing() {
		p.hopeful = now
	}
}

// sawLease takes a held lease for a sign of progress, in case the exporter's reply is lost.
func (p *patience) sawLease(now time.Time, r lease.Record) {
	start, end := time.Unix(int64(r.AcquiredAtUnix), 0), time.Unix(int64(r.ExpiresAtUnix), 0)
	left := min(end.Sub(now), end.Sub(start)) // the holder's clock may be ahead
	if left > 0 && len(p.leases) < awaitedLeases && !slices.Contains(p.leases, r.AcquiredAtUnix) {
		p.leases = append(p.leases, r.AcquiredAtUnix)
		p.extend(now.Add(left))
	}
}

func (p *patience) sawProgress(now time.Time, exporter string) {
	if !slices.Contains(p.exporters, exporter) {
		if len(p.exporters) == awaitedExporters {
			return
		}
		p.exporters = append(p.exporters, exporter)
	}
	p.hopeful, p.progressed = now, now
	p.extend(now)
}

func (p *patience) extend(to time.Time) {
	if to.After(p.active) {
		p.active = to
	}
}

func (p *patience) ended(now time.Time) bool {
	return now.Sub(p.active) > exportWait || now.Sub(p.hopeful) > failingWait
}

// streak is a run of failures.
type streak struct {
	since time.Time
	count int
}

// note records an attempt.
func (s *streak) note(err error) {
	switch {
	case err == nil:
		*s = streak{}
	case s.count == 0:
		*s = streak{time.Now(), 1}
	default:
		s.count++
	}
}

func (s *streak) lasting() bool { return s.count >= keepsFailing && time.Since(s.since) > exportWait }
