package judge

import (
	"slices"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// registrySyncIsFresh checks that a node has, after Sync, all that a plain watcher had got before the call.
func registrySyncIsFresh(h *history, result *Result) {
	watched := map[string][]record.Record{}
	for _, r := range h.byKind[record.Watched] {
		watched[r.Wrote[0].Key] = append(watched[r.Wrote[0].Key], r)
	}
	for _, call := range h.succeeded(record.RegistrySync) {
		due := func(key string) (rev uint64) {
			for _, r := range watched[key] {
				if r.End.Before(call.Start) && !h.registryLostBetween(r.Start, call.View.End) {
					rev = max(rev, r.Wrote[0].Rev)
				}
			}
			return rev
		}
		compared := false
		for _, row := range call.View.Rows {
			rev := due(row.Key)
			compared = compared || rev > 0
			if row.Rev < rev {
				result.fail("%s %s: Sync returned nil, and %s is read at revision %d, though %d is due", clock(call.End), call.Process, row.Key, row.Rev, rev)
			}
		}
		if compared {
			result.Cases++
		}
		if slices.ContainsFunc(h.byKind[record.RegistryLost], func(loss record.Record) bool { return loss.End.After(call.Start) }) {
			continue
		}
		for key, last := range h.buckets[record.Tunnels] { // only a row that has stayed to the end is known not to be deleted
			if _, has := call.View.Row(key); !has && due(key) == last.Rev {
				result.fail("%s %s: Sync returned nil, and %s is absent, though revision %d is due", clock(call.End), call.Process, key, last.Rev)
			}
		}
	}
}

// syncFindsRemovedMarkers checks the node that was away while a row was deleted and its marker removed.
func syncFindsRemovedMarkers(h *history, result *Result) {
	for _, removed := range h.byKind[record.MarkerRemoved] {
		for _, call := range h.succeeded(record.RegistrySync) {
			if call.Node != removed.Node || call.Start.Before(removed.End) {
				continue
			}
			result.Cases++
			if row, has := call.View.Row(removed.Wrote[0].Key); has {
				result.fail("%s %s: Sync returned nil, and it still reads %s", clock(call.End), call.Process, row.Key)
			}
		}
	}
}

func (h *history) registryLostBetween(from, to time.Time) bool {
	return slices.ContainsFunc(h.byKind[record.RegistryLost], func(loss record.Record) bool {
		return loss.End.After(from) && loss.Start.Before(to)
	})
}
