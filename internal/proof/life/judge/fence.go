package judge

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// termOf returns the term in a key such as order.TERM.ID.
func termOf(key string) string {
	term, _, _ := strings.Cut(strings.TrimPrefix(key, "order."), ".")
	return term
}

// terms orders the terms by the revision of their first row. Clocks can't do that: a winner may be paused before it notes the time.
type terms map[string]uint64

// orders returns the rows of the bucket control by revision, and the terms that wrote them.
func (h *history) orders() ([]record.Row, terms) {
	rows := slices.SortedFunc(maps.Values(h.buckets[record.Control]), func(a, b record.Row) int { return cmp.Compare(a.Rev, b.Rev) })
	rows = slices.DeleteFunc(rows, func(row record.Row) bool { return termOf(row.Key) == record.BusyTerm })
	first := terms{}
	for _, row := range slices.Backward(rows) {
		first[termOf(row.Key)] = row.Rev
	}
	return rows, first
}

// locksOut reports whether the election of one term ends the writes under another. It does so for the writers without a term,
// and for each term that is known to be earlier.
func (t terms) locksOut(term, other string) bool {
	return other == record.NoTerm || t[other] > 0 && t[other] < t[term]
}

// leadersReadEarlierWrites checks that a winner reads every row that earlier writers ever get stored.
func leadersReadEarlierWrites(h *history, result *Result) {
	for _, call := range h.byKind[record.Campaign] {
		if call.Err != "" {
			result.fail("%s %s: Campaign failed: %s", clock(call.End), call.Process, call.Err)
		}
	}
	rows, terms := h.orders()
	for _, won := range h.succeeded(record.Campaign) {
		read := map[string]bool{}
		for _, row := range won.View.Rows {
			read[row.Key] = true
		}
		var unread []record.Row
		followsALeader := false
		for _, row := range rows {
			if other := termOf(row.Key); terms.locksOut(won.Term, other) {
				followsALeader = followsALeader || other != record.NoTerm
				if !read[row.Key] {
					unread = append(unread, row)
				}
			}
		}
		if followsALeader {
			result.Cases++
		}
		if len(unread) > 0 {
			result.fail("%s %s: Campaign returned, and it lacks %d rows of earlier writers, such as %s at revision %d",
				clock(won.End), won.Process, len(unread), unread[0].Key, unread[0].Rev)
		}
	}
}

// othersAreFencedOut checks the writes that began after a Campaign had returned that locks them out.
func othersAreFencedOut(h *history, result *Result) {
	_, terms := h.orders()
	elections := h.succeeded(record.Campaign)
	for _, call := range h.byKind[record.Order] {
		i := slices.IndexFunc(elections, func(won record.Record) bool {
			return won.End.Before(call.Start) && terms.locksOut(won.Term, call.Term)
		})
		if i < 0 {
			continue
		}
		result.Cases++
		if row, ok := h.buckets[record.Control][call.Wrote[0].Key]; ok {
			result.fail("%s %s: %s was stored as revision %d, though the Campaign of %s had returned at %s",
				clock(call.Start), call.Process, row.Key, row.Rev, elections[i].Process, clock(elections[i].End))
		}
	}
}
