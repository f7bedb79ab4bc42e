package judge

import (
	"slices"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
)

func hooksComeFirst(h *history, result *Result) {
	for _, p := range h.processes {
		for _, v := range p.views {
			result.Cases++
			for _, row := range v.Rows {
				if row.Hooked < row.Rev && !h.mayBeDeleted(row.Key, v.End) {
					result.fail("%s %s: at cursor %d it reads %s at revision %d, and its hook has only got %d",
						clock(v.End), p, v.Cursor, row.Key, row.Rev, row.Hooked)
				}
			}
		}
	}
}

// hooksRunInOrder checks the calls of each process until its first repair, which passes old revisions on again. Otherwise
// only a call that follows a failed one may repeat revisions.
func hooksRunInOrder(h *history, result *Result) {
	for _, p := range h.processes {
		loads, applies := p.byKind[record.Load], p.byKind[record.Apply]
		if len(applies) == 0 {
			continue
		}
		if len(loads) != 1 || applies[0].Start.Before(loads[0].End) {
			result.fail("%s %s: Load must run once, before Apply; it ran %d times in all", clock(applies[0].Start), p, len(loads))
		}
		var last uint64
		failed := p.byKind[record.Failed]
		for _, apply := range applies {
			if repairs := p.byKind[record.Repair]; len(repairs) > 0 && repairs[0].Start.Before(apply.End) {
				break
			}
			for len(failed) > 0 && failed[0].Start.Before(apply.Start) {
				failed, last = failed[1:], 0
			}
			result.Cases++
			for _, rev := range apply.Revisions {
				if rev <= last {
					result.fail("%s %s: Apply got revision %d after %d", clock(apply.Start), p, rev, last)
				}
				last = rev
			}
		}
	}
}

// nothingGoesBack compares each view with the newest one that had ended before it began.
func nothingGoesBack(h *history, result *Result) {
	for _, p := range h.processes {
		for i, v := range p.views {
			for _, before := range slices.Backward(p.views[:i]) {
				if before.End.Before(v.Start) {
					result.Cases++
					h.compare(p, before, v, result)
					break
				}
			}
		}
	}
}

func (h *history) compare(p *process, before, after *record.View, result *Result) {
	if after.Cursor < before.Cursor {
		result.fail("%s %s: the cursor went from %d to %d", clock(after.End), p, before.Cursor, after.Cursor)
	}
	for _, old := range before.Rows {
		row, asked := after.Row(old.Key)
		if deleted := row.Rev == 0 && h.mayBeDeleted(old.Key, after.End); asked && row.Rev < old.Rev && !deleted {
			result.fail("%s %s: %s went from revision %d to %d", clock(after.End), p, old.Key, old.Rev, row.Rev)
		}
	}
}

// durableRowsSurvive compares the rows on disk at a start with the last view of the process before that was durable.
func durableRowsSurvive(h *history, result *Result) {
	for _, p := range h.processes {
		loads := p.byKind[record.Load]
		if p.earlier == nil || len(loads) == 0 {
			continue
		}
		durable := p.earlier.lastDurableView()
		if durable == nil {
			continue
		}
		result.Cases++
		for _, row := range loads[0].View.Rows {
			if old, _ := durable.Row(row.Key); row.Rev < old.Rev {
				result.fail("%s %s: its store has %s at revision %d, and %d was durable", clock(loads[0].End), p, row.Key, row.Rev, old.Rev)
			}
		}
	}
}

func (p *process) lastDurableView() *record.View {
	var durable uint64
	for _, v := range p.views {
		durable = max(durable, v.Durable)
	}
	for _, v := range slices.Backward(p.views) {
		if v.Cursor <= durable {
			return v
		}
	}
	return nil
}

// batchesShowWhole checks that the keys which are only written together have one stamp in each view.
func batchesShowWhole(h *history, result *Result) {
	for _, p := range h.processes {
		for _, v := range p.views {
			if !v.Hydrated {
				continue
			}
			first, _ := v.Row(record.BatchKeys[0])
			if first.Rev > 0 {
				result.Cases++
			}
			for _, key := range record.BatchKeys[1:] {
				if row, _ := v.Row(key); row.Stamp != first.Stamp && !p.mayShowPart(v) {
					result.fail("%s %s: one snapshot has %s at revision %d from batch %q, and %s at %d from %q",
						clock(v.End), p, first.Key, first.Rev, first.Stamp, key, row.Rev, row.Stamp)
					break
				}
			}
		}
	}
}

// mayShowPart reports whether the fold had announced a repair or a long catch-up, and no Sync has shown its end since.
func (p *process) mayShowPart(v *record.View) bool {
	var announced time.Time
	for _, r := range slices.Concat(p.byKind[record.Repair], p.byKind[record.Behind]) {
		if r.Start.Before(v.End) && r.Start.After(announced) {
			announced = r.Start
		}
	}
	return !announced.IsZero() && !slices.ContainsFunc(p.byKind[record.Sync], func(sync record.Record) bool {
		return sync.Err == "" && sync.Start.After(announced) && sync.End.Before(v.Start)
	})
}
