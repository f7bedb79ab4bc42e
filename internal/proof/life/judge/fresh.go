package judge

import (
	"slices"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// readsOwn checks that a node reads what its call has written, or later values.
func readsOwn(kind record.Kind) func(*history, *Result) {
	return func(h *history, result *Result) {
		for _, call := range h.succeeded(kind) {
			result.Cases++
			for _, written := range call.Wrote {
				read, _ := call.View.Row(written.Key)
				if stale := h.olderThan(written, read, call.View.End); stale != "" {
					result.fail("%s %s: its %s returned nil, and %s", clock(call.End), call.Process, kind, stale)
					break
				}
			}
		}
	}
}

func readsWhatWasWaitedFor(h *history, result *Result) {
	for _, call := range h.succeeded(record.WaitApplied) {
		result.Cases++
		upTo := func(w write) bool { return w.Rev <= call.Revision }
		if stale := h.lacks(h.byProcess[call.Process], call.View, upTo); stale != "" {
			result.fail("%s %s: WaitApplied(%d) returned nil, and %s", clock(call.End), call.Process, call.Revision, stale)
		}
	}
}

func syncIsFresh(h *history, result *Result) {
	for _, call := range h.succeeded(record.Sync) {
		result.Cases++
		if stale := h.lacks(h.byProcess[call.Process], call.View, acknowledgedBefore(call.Start)); stale != "" {
			result.fail("%s %s: Sync returned nil, and %s", clock(call.End), call.Process, stale)
		}
	}
}

// fleetWaitIsTrue checks the first read of each node after fold wait has passed. That later reads are no older is another check.
func fleetWaitIsTrue(h *history, result *Result) {
	h.afterFleetWaits(result, h.lacks)
}

// fleetWaitCoversRender is the same for what the function of Render has loaded.
func fleetWaitCoversRender(h *history, result *Result) {
	h.afterFleetWaits(result, func(p *process, v *record.View, isDue due) string {
		if len(v.Rendered) == 0 {
			return "Render has loaded nothing"
		}
		loaded := &record.View{Rows: slices.Clone(v.Rendered), End: v.End}
		for i, row := range loaded.Rows {
			loaded.Rows[i].Peeked = row.Stamp // a snapshot has no Peek
		}
		return h.lacks(p, loaded, isDue)
	})
}

// afterFleetWaits calls lacks with the first view of each node that a wait has covered.
func (h *history) afterFleetWaits(result *Result, lacks func(*process, *record.View, due) string) {
	for _, wait := range h.byKind[record.FleetWait] {
		if wait.Err != "" {
			continue
		}
		for _, p := range h.processes {
			next := slices.IndexFunc(p.views, func(v *record.View) bool { return v.Start.After(wait.End) })
			if next < 0 || !p.joinedBefore(wait.Start) || mayBeForgotten(p.views[next-1], wait.End) {
				continue
			}
			result.Cases++
			if stale := lacks(p, p.views[next], acknowledgedBefore(wait.Start)); stale != "" {
				result.fail("%s %s: fold wait exited with 0, and %s", clock(wait.End), p, stale)
			}
		}
	}
}

// strictNodesServeWaits checks each process when it is first strictly ready after fold wait has passed. It makes no exception
// for one that was forgotten, or has started since.
func strictNodesServeWaits(h *history, result *Result) {
	for _, wait := range h.byKind[record.FleetWait] {
		for _, p := range h.processes {
			next := slices.IndexFunc(p.views, func(v *record.View) bool { return v.StrictlyReady && v.Start.After(wait.End) })
			if wait.Err != "" || next < 0 {
				continue
			}
			result.Cases++
			if stale := h.lacks(p, p.views[next], acknowledgedBefore(wait.Start)); stale != "" {
				result.fail("%s %s: it is strictly ready after the wait of %s, and %s", clock(p.views[next].Start), p, clock(wait.End), stale)
			}
		}
	}
}

// mayBeForgotten reports whether the roster may have lost a node by t, given its last view until then.
func mayBeForgotten(last *record.View, t time.Time) bool {
	const slowestAcknowledgement = 3 * time.Second
	return t.Sub(last.Heartbeat) > record.ForgetAfter-slowestAcknowledgement
}

// joinedBefore reports whether the process had written to the roster by then. A wait does not know of one that had not.
func (p *process) joinedBefore(t time.Time) bool {
	return slices.ContainsFunc(p.views, func(v *record.View) bool { return !v.Heartbeat.IsZero() && v.End.Before(t) })
}
