package journal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// LeftBatch is a batch with selected changes that a revert leaves, since it can't undo all of it.
type LeftBatch struct {
	Revision uint64 `json:"revision,string"`
	Reason   string `json:"reason"`

	isCut bool   // by the selection
	first uint64 // the revision of its first message
}

// selectBatch makes the plan's range that of the batch which has the revision Selection.Batch.
func (p *Plan) selectBatch() error {
	revision := p.selection.Batch
	var last uint64
	for _, c := range p.h.Changes {
		if c.Batch.First == 0 || c.Batch.First > revision {
			continue
		}
		if end := max(c.Batch.Revision(), c.At.Revision); revision <= end {
			p.batch, last = c.Batch, end
		}
	}
	if last != 0 {
		p.since, p.selection.Until = protocol.Point{Revision: p.batch.First - 1}, protocol.Point{Revision: last}
		return nil
	}

	if isOutside := revision <= p.h.From.Revision || revision > p.h.Head.Revision; isOutside {
		return &notCovered{
			fmt.Sprintf("it has the changes after revision %d, up to %d", p.h.From.Revision, p.h.Head.Revision),
			"check the batch's revision with `fold log DIR`, or use the store of another node"}
	}
	return &notCovered{fmt.Sprintf("none of the selected rows has a change in a batch with revision %d", revision),
		"`fold log DIR` shows the batches; to revert a single write or a plan, give its range with --to and --until"}
}

// binds reports whether c must be undone with the rest of its batch. A row that was written as it was, such as a parent
// that serves as a lock, has nothing to undo.
func (c *Change) binds() bool {
	unchanged := c.Old.Equal(&c.New) && !c.Rejected && !c.OldRejected && !c.erases()
	return c.Batch.First != 0 && !unchanged
}

// prepareBatches reads what KeepBatchesWhole needs, if the plan meets a batch at all.
func (p *Plan) prepareBatches(ctx context.Context, b kv.Bucket) (err error) {
	mayMeetBatch := func(c *Change) bool { return c.Batch.First != 0 || c.Skip.Open }
	if p.selection.Partial || p.selection.Purged || !slices.ContainsFunc(p.h.Changes, mayMeetBatch) {
		return nil
	}
	all, err := p.h.surrounded()
	if all == nil || err != nil {
		return err
	}
	origin, log, err := originOf(ctx, b, p.Log)
	if err != nil {
		return err
	}
	p.surrounded = all
	p.unitLimit, err = plan.UnitLimit(ctx, origin, log)
	return err
}

// originOf returns the bucket that stores the batches for b, which is in the state log, and the state of that one.
func originOf(ctx context.Context, b kv.Bucket, log kv.LogInfo) (kv.Bucket, kv.LogInfo, error) {
	if !log.Mirror {
		return b, log, nil
	}
	origin, err := bulk.OriginOf(ctx, b)
	if err != nil {
		return nil, log, err
	}
	log, err = origin.Info(ctx)
	return origin, log, err
}

// KeepBatchesWhole holds back the steps that would undo a part of a batch, and sets Left. Call it after taking a write
// away from a step.
func (p *Plan) KeepBatchesWhole() {
	if p.surrounded == nil {
		return
	}
	steps := make(map[string]*Step, len(p.Steps))
	for _, s := range p.Steps {
		steps[s.Key], s.unit = s, 0
	}
	rows, batches := p.tied(steps)
	for i, group := range untie(rows, batches, p.unitLimit) {
		for _, r := range group {
			steps[r.key].unit = i + 1
		}
	}
	for _, r := range rows {
		if s := steps[r.key]; s != nil && s.isPending() && !r.writes {
			s.hold()
		}
	}

	isSelected := func(m member) bool {
		s := steps[m.row.key]
		return s != nil && s.from <= m.revision && m.revision <= s.upTo
	}
	for _, b := range batches {
		if _, isKnown := p.left[b.Revision()]; isKnown || b.obstacle.kind == 0 {
			continue
		}
		isUnit := len(b.members)+b.missing > 1
		if b.First == p.batch.First || (isUnit && slices.ContainsFunc(b.members, isSelected)) {
			reason, isCut := p.explain(b, steps)
			p.left[b.Revision()] = LeftBatch{b.Revision(), reason, isCut, b.First}
		}
	}
}

// Left returns the batches that are left, in ascending order.
func (p *Plan) Left() (all []LeftBatch) {
	for _, revision := range slices.Sorted(maps.Keys(p.left)) {
		all = append(all, p.left[revision])
	}
	return all
}

// tied returns the input of untie.
func (p *Plan) tied(steps map[string]*Step) (rows []*tiedRow, batches []*tiedBatch) {
	byFirst := map[uint64]*tiedBatch{}
	for _, key := range slices.Sorted(maps.Keys(p.surrounded.keys)) {
		k, r := p.surrounded.keys[key], &tiedRow{key: key}
		var previous uint64
		for _, c := range k.changes {
			// On a node with a scope, a batch's missing rows may as well lie outside it.
			after := max(c.Skip.After.Revision, c.Old.Written.Revision, previous)
			if c.Skip.Open && after+1 < c.At.Revision && p.h.Scope.IsAll() {
				r.links = append(r.links, link{revision: c.At.Revision, missedAfter: after})
			}
			previous = max(c.At.Revision, c.Batch.Revision()) // a batch writes a row once
			if c.Batch.First == 0 {
				continue
			}

			b := byFirst[c.Batch.First]
			if b == nil {
				b = &tiedBatch{Batch: c.Batch, missing: int(c.Batch.Bound)}
				byFirst[b.First], batches = b, append(batches, b)
			}
			b.missing = max(b.missing-1, 0)
			if c.binds() {
				b.join(member{r, c.At.Revision})
			}
		}
		if len(r.links) > 0 {
			p.setCuts(r, k, steps[key])
			rows = append(rows, r)
		}
	}
	slices.SortFunc(batches, func(a, b *tiedBatch) int { return cmp.Compare(a.First, b.First) })
	return rows, batches
}

// setCuts sets the cuts of a row with a history. s may be nil.
func (p *Plan) setCuts(r *tiedRow, k *keyHistory, s *Step) {
	var after uint64
	if s != nil && s.Verdict == protocol.RevertWrite {
		r.cuts, r.writes, after = []uint64{s.from}, true, s.from
	}
	for _, c := range p.describe(k.changes, &k.newest) {
		hasThatState := c.OldIsCurrent || (c.OldExpired && !k.newest.Exists)
		if hasThatState && !c.Erased && c.At.Revision > after {
			r.cuts = append(r.cuts, c.At.Revision)
		}
	}
}

// explain says why a batch is left. isCut is true if the selection has only a part of it.
func (p *Plan) explain(b *tiedBatch, steps map[string]*Step) (reason string, isCut bool) {
	switch b.obstacle.kind {
	case rowsMissing:
		return fmt.Sprintf("the journal lacks %d of its %d rows", b.missing, b.Bound), false
	case tooLarge:
		const text = "it can be undone only with %d rows in all, and an atomic write takes at most %d"
		return fmt.Sprintf(text, b.obstacle.rows, p.unitLimit), false
	}

	key, revision := b.obstacle.stays.row.key, b.obstacle.stays.revision
	changes := p.surrounded.keys[key].changes
	byRevision := func(c *Change, revision uint64) int { return cmp.Compare(c.At.Revision, revision) }
	i, _ := slices.BinarySearchFunc(changes, revision, byRevision)
	s, c, until := steps[key], changes[i], p.selection.Until
	laterUntil := p.selection.LaterUntil // which adds no row to the selection
	isOnlyLater := s == nil && laterUntil != protocol.Point{} && until.Before(c.At) && !laterUntil.Before(c.At)
	switch {
	case !p.h.selects(key), isOnlyLater:
		return fmt.Sprintf("its row %q is not selected", key), true
	case !p.since.Before(c.At):
		return fmt.Sprintf("the range must begin at revision %d or earlier to include it", b.First-1), true
	case until != protocol.Point{} && until.Before(c.At) && c.Batch.First == b.First:
		return fmt.Sprintf("the range must end at revision %d or later to include it", b.Revision()), true
	case s != nil && s.Held && s.from <= revision:
		return fmt.Sprintf("its row %q is also in another batch that is left", key), false
	case s != nil && s.isLost(), i == len(changes)-1 && (s == nil || s.Verdict != protocol.RevertLater):
		return fmt.Sprintf("the earlier value of its row %q was erased, has expired or was rejected", key), false
	}
	if later := changes[len(changes)-1].Batch; later.First > b.First {
		return fmt.Sprintf("its row %q was written later, in batch %d", key, later.Revision()), false
	}
	return fmt.Sprintf("its row %q was written later", key), false
}
