package layout

import (
	"fmt"
	"strconv"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// metaComplete holds the store's settled revision from just before its latest audit became pending, in decimal. Only a
// store whose log has evicted values has it. A release that does not maintain it leaves it too low, which is safe.
const metaComplete = "complete"

// metaPassed holds the value of metaComplete and the store's cursor at that time, in decimal. It is written only if the
// two differ, and is void once metaComplete has another value.
const metaPassed = "passed"

// Received says which revisions a store has certainly received. A store keeps no tombstones, but if it has received a
// value and has no row at its key, then it has applied a delete.
type Received struct {
	// Settled is Facts.Settled.
	Settled uint64
	// The store may have missed the revisions after CompleteTo, up to MissedTo. MissedTo is 0 if no audit is pending.
	CompleteTo, MissedTo uint64
}

// Has reports whether the store has received a revision, or a later message of its key.
func (r Received) Has(revision uint64) bool {
	mayBeMissed := r.CompleteTo < revision && revision <= r.MissedTo
	return revision != 0 && revision <= r.Settled && !mayBeMissed
}

// ReadReceived returns what a snapshot has received.
func ReadReceived(s store.Snapshot) (Received, error) {
	facts, err := ReadFacts(s, s.Cursor())
	if err != nil || facts.Mirror { // a mirror also drops rows that nobody has deleted
		return Received{}, err
	}

	received := Received{Settled: facts.Settled}
	if facts.Audit.Why == 0 {
		return received, nil
	}

	received.MissedTo = max(facts.Audit.At, 1)
	received.CompleteTo, err = CompleteTo(s)
	return received, err
}

// ReadPassed is ReadReceived with the cursor in place of the settled revision, which can be minutes behind on a busy or
// scoped node. A store that has passed a value and has no row at its key has applied a delete, unless it has skipped
// the value, and has not received the message that replaced it.
func ReadPassed(s store.Snapshot) (Received, error) {
	passed, err := ReadReceived(s)
	if err != nil || passed == (Received{}) {
		return passed, err
	}

	passed.Settled = s.Cursor().Revision()
	record, err := store.Meta(s, metaPassed)
	var completeTo, cursor uint64
	_, malformed := fmt.Sscanf(string(record), "%d %d", &completeTo, &cursor)
	if isCurrent := malformed == nil && completeTo == passed.CompleteTo; isCurrent && passed.MissedTo != 0 {
		passed.CompleteTo = cursor
	}
	return passed, err
}

// CompleteTo returns Received.CompleteTo of a store with a pending audit.
func CompleteTo(g store.Getter) (uint64, error) {
	r := metaReader{from: g}
	revision, _ := r.revision(metaComplete)
	return revision, r.err
}

// AppendComplete appends the op that maintains Received.CompleteTo in the next commit of s, if that needs one. The
// commit has the cursor next, and auditBegins is true if it stores a pending audit where s has none.
func AppendComplete(ops []store.Op, s store.Store, next kv.Cursor, auditBegins bool) ([]store.Op, error) {
	if !next.SeenEvicting {
		return ops, nil
	}

	cursor := s.Cursor()
	forget := store.Op{Key: store.MetaKey(metaComplete), Delete: true}
	if leavesLog := next.Revision() < cursor.Revision(); leavesLog {
		return append(ops, forget), nil
	}
	if !auditBegins {
		return ops, nil
	}

	facts, err := ReadFacts(s, cursor)
	if err != nil {
		return ops, err
	}
	if facts.Mirror || facts.Loading { // such a store has never been complete
		return append(ops, forget), nil
	}

	ops = append(ops, store.Op{Key: forget.Key, Value: strconv.AppendUint(nil, facts.Settled, 10)})
	if facts.Settled < cursor.Revision() {
		record := fmt.Appendf(nil, "%d %d", facts.Settled, cursor.Revision())
		ops = append(ops, store.Op{Key: store.MetaKey(metaPassed), Value: record})
	}
	return ops, nil
}
