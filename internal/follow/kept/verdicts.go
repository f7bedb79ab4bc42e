package kept

import (
	"context"
	"math/bits"
)

// This file lets a new store find out whether the values that it rejects are the fault of its release or of their
// writer. It asks the peers for a sample of those keys, and compares their verdicts with its own.

// SampleKeys limits the sample of one table.
const SampleKeys = 1000

// Losses judges which of a table's rows the node would lose although its peers serve them.
type Losses interface {
	// Schema returns the table's full name, and its schema as a store records it.
	Schema() (name, record string)
	// Conflict describes a breaking change from a peer's schema that must keep the node from being ready, or returns
	// "". The peer's is "" if it is the same, or if the peer lacks the table.
	Conflict(ctx context.Context, peer string) string
	// Counts reports whether the schema has rejected a key's value. A hook's rejection does not count, since a peer
	// that accepts the value may be another service.
	Counts(key string) bool
	// WouldBar reports whether that many lost rows would keep the node from being ready.
	WouldBar(ctx context.Context, lost uint64) bool
	// Note records that many, before the node's first load ends.
	Note(ctx context.Context, lost uint64)
}

// RejectionClass returns the order of magnitude of a store's number of rejected keys. The peers of one class are asked
// as one. Without classes, a service that accepts a bad import could answer in place of the nodes that reject it.
func RejectionClass(rejected uint64) int { return bits.Len64(rejected / 8) }

// Verdicts collects what the peers make of the sample.
type Verdicts struct {
	// revisions has the revision that the node rejects, for each key of the sample.
	revisions map[string]uint64
	// accepted has an entry for each of those that a peer has. It is true if no peer rejects it.
	accepted map[string]bool
}

// NewVerdicts returns the verdicts on a sample, which maps each key to the revision that the node rejects.
func NewVerdicts(sample map[string]uint64) *Verdicts {
	return &Verdicts{revisions: sample, accepted: map[string]bool{}}
}

// Add takes the rows of a ready peer that has the table.
func (v *Verdicts) Add(page *Page) {
	for i := range page.Rows {
		row := &page.Rows[i]
		if revision, ok := v.revisions[row.Key]; ok && revision == row.Revision {
			soFar, isJudged := v.accepted[row.Key]
			v.accepted[row.Key] = !row.Rejected && (soFar || !isJudged)
		}
	}
}

// Lost estimates how many of the keys from which the sample was taken the peers accept. A value that one ready peer
// rejects does not count, since the new node is no worse than that peer.
func (v *Verdicts) Lost(keys uint64) uint64 {
	var accepted uint64
	for _, is := range v.accepted {
		if is {
			accepted++
		}
	}
	return keys * accepted / uint64(max(len(v.revisions), 1))
}
