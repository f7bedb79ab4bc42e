package judge

import "github.com/typedfold/fold/internal/proof/life/record"

// compactionsRemoveMarkers checks what a plain client has counted around each compaction.
func compactionsRemoveMarkers(h *history, result *Result) {
	for _, call := range h.byKind[record.Compaction] {
		m := call.Markers
		if m.Before > 0 {
			result.Cases++
		}
		if m.After > 0 {
			result.fail("%s: fold bucket compact exited with 0, and %s still has %d of its %d old markers",
				clock(call.End), m.Bucket, m.After, m.Before)
		}
	}
}

// compactionsKeepRows checks that the deleted keys which were written again during a compaction have their rows in the
// end. Nothing else writes them.
func compactionsKeepRows(h *history, result *Result) {
	for _, call := range h.byKind[record.Compaction] {
		rows := h.buckets[call.Markers.Bucket]
		for _, wrote := range call.Wrote {
			result.Cases++
			if got := rows[wrote.Key].Stamp; got != wrote.Stamp {
				result.fail("%s: %s got the stamp %q during a compaction, and has %q in the end",
					clock(call.End), wrote.Key, wrote.Stamp, got)
			}
		}
	}
}
