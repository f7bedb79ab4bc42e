package judge

import (
	"cmp"
	"slices"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// updatesFormAChain checks that no value of the counter lies between a conditional write and the value that it
// required.
func updatesFormAChain(h *history, result *Result) {
	var revisions []uint64
	for v, rev := range h.stored {
		if v.key == record.CounterKey {
			revisions = append(revisions, rev)
		}
	}
	slices.Sort(revisions)
	for _, call := range h.byKind[record.Write] {
		required := cmp.Or(call.Revision, h.stored[value{record.CounterKey, call.Replaced}])
		isConditional := call.Revision != 0 || call.Replaced != ""
		if call.Err != "" || !isConditional || required == 0 {
			continue
		}
		result.Cases++
		rev := call.Wrote[0].Rev
		if i, _ := slices.BinarySearch(revisions, rev); i > 0 && revisions[i-1] != required {
			result.fail("%s %s: a write at revision %d was stored as %d, and replaced %d",
				clock(call.End), call.Process, required, rev, revisions[i-1])
		}
	}
}

func refusedWritesAreAbsent(h *history, result *Result) {
	for _, call := range slices.Concat(h.byKind[record.Write], h.byKind[record.Order]) {
		if !call.Refused {
			continue
		}
		result.Cases++
		row := call.Wrote[0]
		if rev, ok := h.stored[value{row.Key, row.Stamp}]; ok {
			result.fail("%s %s: %s was stored as revision %d, though the write returned: %s", clock(call.End), call.Process, row.Key, rev, call.Err)
		}
	}
}

// batchesAreStoredWhole checks that the rows of a batch have consecutive revisions, and that the bucket ends with one batch.
func batchesAreStoredWhole(h *history, result *Result) {
	for _, call := range h.byKind[record.Commit] {
		if call.Err != "" {
			continue
		}
		result.Cases++
		for i, row := range call.Wrote {
			if first := call.Wrote[0].Rev; row.Rev != first+uint64(i) {
				result.fail("%s %s: row %d of a batch has revision %d, and its first has %d", clock(call.End), call.Process, i, row.Rev, first)
			}
		}
	}
	edge := h.buckets[record.Edge]
	for _, key := range record.BatchKeys[1:] {
		if first := edge[record.BatchKeys[0]]; edge[key].Stamp != first.Stamp {
			result.fail("the bucket ends with %s from batch %q, and %s from %q", record.BatchKeys[0], first.Stamp, key, edge[key].Stamp)
		}
	}
}

// deletesAreApplied checks the node that deleted a row. That all others lose it too is a part of [Ending.Faults].
func deletesAreApplied(h *history, result *Result) {
	for _, call := range h.succeeded(record.Write) {
		deleted := call.Wrote[0]
		if !deleted.Deleted {
			continue
		}
		result.Cases++
		if row, _ := call.View.Row(deleted.Key); row.Rev > 0 && row.Rev < deleted.Rev {
			result.fail("%s %s: it reads %s at revision %d, which %d has deleted", clock(call.End), call.Process, row.Key, row.Rev, deleted.Rev)
		}
	}
}

// badDataIsRejected checks that the key with the invalid values is never a row, and that a node which has read one lists it.
func badDataIsRejected(h *history, result *Result) {
	for _, p := range h.processes {
		for _, v := range p.views {
			if row, _ := v.Row(record.BadKey); row.Rev > 0 {
				result.fail("%s %s: the invalid value of %s is a row", clock(v.End), p, row.Key)
			}
			if invalid := h.invalidAt(v); invalid > 0 {
				result.Cases++
				if !slices.Contains(v.Rejected, record.BadKey) {
					result.fail("%s %s: at cursor %d it does not list the invalid revision %d", clock(v.End), p, v.Cursor, invalid)
				}
			}
		}
	}
}

// invalidAt returns the revision of an invalid value that the view's cursor has passed and that nobody had begun to
// replace, or 0.
func (h *history) invalidAt(v *record.View) (rev uint64) {
	for _, call := range h.byKind[record.PlainWrite] {
		if call.Start.After(v.End) {
			break
		}
		if row := call.Wrote[0]; row.Key == record.BadKey {
			rev = 0
			if row.Invalid && row.Rev <= v.Cursor {
				rev = row.Rev
			}
		}
	}
	return rev
}

func scopesHold(h *history, result *Result) {
	for _, p := range h.processes {
		for _, v := range p.views {
			for _, row := range v.Rows {
				if p.started.Scope.Has(row.Key) {
					continue
				}
				result.Cases++
				if row.Rev > 0 {
					result.fail("%s %s: it reads %s, which is outside its scope", clock(v.End), p, row.Key)
				}
			}
		}
	}
}
