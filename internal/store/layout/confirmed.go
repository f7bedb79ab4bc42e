package layout

import (
	"fmt"
	"strings"

	"github.com/typedfold/fold/runtime/store"
)

// metaConfirmed holds the latest Confirmation that the store's rows come from, as two decimal numbers.
// inferredSuffix follows them if it is only inferred.
const (
	metaConfirmed  = "confirmed"
	inferredSuffix = " inferred"
)

// Confirmation identifies one run of fold confirm. A node that takes the confirmed rows records it too, because its own
// artifacts pass those rows on to the nodes that were down. The zero value is none.
type Confirmation struct {
	// Revision is higher for each later confirmation of a log.
	Revision uint64 `json:"revision,string"`
	// CompleteTo is the revision up to which the confirmed store had missed nothing.
	CompleteTo uint64 `json:"complete_to,string"`
	// Inferred is true if there may have been no confirmation at all; see ConfirmationOf.
	Inferred bool `json:"inferred,omitempty"`
}

// NewConfirmation returns the confirmation of a store's present rows.
func NewConfirmation(s store.Snapshot) (Confirmation, error) {
	received, err := ReadPassed(s)
	c := Confirmation{Revision: s.Cursor().Revision(), CompleteTo: received.CompleteTo}
	if received.MissedTo == 0 {
		c.CompleteTo = received.Settled
	}
	return c, err
}

// Op returns the op that records c in a store, or removes the record if c is the zero value.
func (c Confirmation) Op() store.Op {
	if c == (Confirmation{}) {
		return store.Op{Key: store.MetaKey(metaConfirmed), Delete: true}
	}

	record := fmt.Appendf(nil, "%d %d", c.Revision, c.CompleteTo)
	if c.Inferred {
		record = append(record, inferredSuffix...)
	}
	return store.Op{Key: store.MetaKey(metaConfirmed), Value: record}
}

// ConfirmationOf returns the latest confirmation that the rows of a store or an artifact come from.
//
// The fold confirm of earlier releases records none, but leaves a trace: it removes the pending audit, and keeps the
// record of where that began. A node of this release removes both together. But one of an earlier release leaves the
// same trace whenever an audit ends, so the result is then only Inferred.
func ConfirmationOf(g store.Getter) (Confirmation, error) {
	r := metaReader{from: g}

	record := string(r.bytes(metaConfirmed))
	c := Confirmation{Inferred: strings.HasSuffix(record, inferredSuffix)}
	if _, err := fmt.Sscanf(record, "%d %d", &c.Revision, &c.CompleteTo); err != nil {
		c = Confirmation{}
	}

	completeTo, hadAudit := r.revision(metaComplete)
	if r.err != nil || !hadAudit || completeTo < c.Revision {
		return c, r.err
	}

	audit, err := PendingAudit(g)
	if err != nil || audit.Why != 0 {
		return c, err
	}
	return Confirmation{Revision: completeTo + 1, CompleteTo: completeTo, Inferred: true}, nil
}

// AppendAuditEnd appends the op that removes the record of where the last pending audit began, if the store has that.
func AppendAuditEnd(ops []store.Op, g store.Getter) ([]store.Op, error) {
	record, err := store.Meta(g, metaComplete)
	if len(record) == 0 {
		return ops, err
	}
	return append(ops, store.Op{Key: store.MetaKey(metaComplete), Delete: true}), nil
}
