package journal

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold/runtime/protocol"
)

// ErrIncomplete means that a revert did what it could, and that some rows are not as it was asked to leave them.
var ErrIncomplete = errors.New("revert incomplete")

// incomplete matches ErrIncomplete.
type incomplete struct{ reasons, hints []string }

func (e *incomplete) Error() string {
	return ErrIncomplete.Error() + ": " + strings.Join(e.reasons, "; ")
}
func (e *incomplete) Is(target error) bool { return target == ErrIncomplete }
func (e *incomplete) Hint() string         { return strings.Join(e.hints, "; ") }

func (e *incomplete) add(hint, format string, args ...any) {
	e.reasons = append(e.reasons, fmt.Sprintf(format, args...))
	if !slices.Contains(e.hints, hint) {
		e.hints = append(e.hints, hint)
	}
}

// Err returns an error that matches ErrIncomplete unless the plan restores every selected row. Write can change the result.
func (p *Plan) Err() error {
	var later, lost, undated int
	for _, s := range p.Steps {
		switch {
		case s.undated:
			undated++
		case s.Verdict == protocol.RevertWrite || s.spared || s.Held:
		case s.Verdict == protocol.RevertLater:
			later++
		default:
			lost++
		}
	}
	e := &incomplete{}
	p.addLeftBatches(e)
	if later > 0 {
		e.add("to undo the later writes too, stop their writer and repeat the revert on a node that is up to date",
			"%s written after the node's revision %d", rowsWere(later), p.h.Head.Revision)
	}
	if undated > 0 {
		e.add("to restore the purged rows, repeat the revert with --purged and without --until", "%s purged, perhaps before the end of the range", rowsWere(undated))
	}
	if lost == 1 {
		e.add("write or delete that row yourself", "the earlier value of 1 row was erased, has expired or was rejected")
	} else if lost > 1 {
		e.add("write or delete the rows without an earlier value yourself", "the earlier values of %d rows were erased, have expired or were rejected", lost)
	}
	if p.selection.Purged {
		p.addUnknownRows(e)
	}
	if len(e.reasons) == 0 {
		return nil
	}
	return e
}

// PartialHint is the part of a hint that a command replaces with its own arguments.
const PartialHint = "to undo a part of a batch, set RevertOptions.Partial"

// namedBatches is how many batches an error names.
const namedBatches = 3

func (p *Plan) addLeftBatches(e *incomplete) {
	left := p.Left()
	if len(left) == 0 {
		return
	}
	const advice = "correct its rows with a new batch, or see with `fold revert DIR --to %d --dry-run` " +
		"what undoing all later changes too would write"
	hint := fmt.Sprintf(advice, left[0].first-1)
	if b := left[0]; b.isCut {
		hint = fmt.Sprintf("`fold revert DIR --batch %d` selects all of that batch", b.Revision)
	}
	for _, b := range left[:min(len(left), namedBatches)] {
		e.add(hint+"; "+PartialHint, "batch %d is left as it is: %s", b.Revision, b.Reason)
	}
	if len(left) > namedBatches {
		e.reasons = append(e.reasons, fmt.Sprintf("%d batches are left in all", len(left)))
	}
}

const othersFromBackup = "for the other rows, run `fold restore-bucket BACKUP --keep-later` " +
	"with an earlier artifact or store in place of BACKUP"

// addUnknownRows adds the reasons why a purge may have removed more than the plan has.
func (p *Plan) addUnknownRows(e *incomplete) {
	const (
		missed  = "the node missed writes between revisions %d and %d, which may have been purged too"
		another = "a node that received those writes can restore them: run fold log on its store, and revert to the time before the purge"
	)
	h := p.h
	if h.query.Since.Before(h.forgotten) {
		e.add(othersFromBackup,
			"the journal no longer has the rows that were removed up to %s", Stamp(h.forgotten.UnixNano))
	}
	for _, g := range h.gaps {
		if (g.Purged || g.hasPeerRemoval) && h.query.Since.Before(g.To) {
			e.add(another, missed, g.From.Revision, g.To.Revision)
		}
	}
	if p.Log.First > h.Head.Revision+1 {
		e.add(another, missed, h.Head.Revision, p.Log.First)
	}
}

func rowsWere(n int) string {
	if n == 1 {
		return "1 row was"
	}
	return fmt.Sprint(n, " rows were")
}
