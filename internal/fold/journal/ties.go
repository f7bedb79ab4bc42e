package journal

import (
	"cmp"
	"math"
	"slices"
)

// This file decides which rows a revert may undo without tearing a batch. It is pure.

// tiedRow is a row with a change that belongs to a batch, or that may hide one that does.
type tiedRow struct {
	key string
	// cuts lists, in ascending order, the revisions from which the row's changes can count as undone. cuts[0] applies.
	// If writes is true, the revert restores the value from before cuts[0]. For any other cut, the row has that value.
	cuts   []uint64
	writes bool
	// links has its changes that are not yet known to stay, in ascending order.
	links []link

	leader *tiedRow // toward the row that stands for its group, or nil
}

// link is a row's change in a batch, or else one before which the node may have missed writes of the row.
type link struct {
	revision uint64
	batch    *tiedBatch
	// missedAfter is the revision after which those writes lie.
	missedAfter uint64
}

// tiedBatch is a batch whose changes are all undone, or all stay.
type tiedBatch struct {
	Batch
	members []member
	// missing counts its rows that the journal lacks.
	missing int
	// obstacle is why its changes stay, or zero.
	obstacle obstacle
}

// member is a row's change.
type member struct {
	row      *tiedRow
	revision uint64
}

// obstacle keeps a batch from being undone.
type obstacle struct {
	kind obstacleKind
	// stays is set for rowStays.
	stays member
	// rows is the size of the group for tooLarge.
	rows int
}

type obstacleKind uint8

const (
	rowStays obstacleKind = iota + 1
	rowsMissing
	tooLarge
)

// ties is the state of untie.
type ties struct {
	// incomplete has the batches with missing rows that may still be undone, in ascending order.
	incomplete []*tiedBatch
	staying    []*tiedBatch // whose rows have yet to follow
}

// untie takes the writes away from as few rows as it must, so that each batch is undone whole or not at all. It returns
// the groups of rows that must be written atomically, which have from 2 to limit rows. batches are in ascending order.
//
// A batch's row that the node has missed was overwritten by a later change, so undoing that change undoes both. Which
// one it is may be unknown. The batch is then undone only if all those that may hide a row of it are.
func untie(rows []*tiedRow, batches []*tiedBatch, limit int) [][]*tiedRow {
	t := &ties{}
	t.findMissing(rows, batches)
	for _, r := range rows {
		t.keep(r, 0)
	}
	t.spread()

	sizes := map[*tiedRow]int{}
	for _, group := range groupsOf(rows, batches) {
		sizes[group[0].head()] = len(group)
	}
	for _, b := range batches {
		if len(b.members) == 0 {
			continue
		}
		if size := sizes[b.members[0].row.head()]; size > limit {
			t.leave(b, obstacle{kind: tooLarge, rows: size})
		}
	}
	t.spread()
	return groupsOf(rows, batches)
}

// findMissing compares the number of each batch's missing rows with that of the changes that may hide one.
func (t *ties) findMissing(rows []*tiedRow, batches []*tiedBatch) {
	type hider struct {
		member
		after uint64
	}
	var hiders []hider
	var begins []uint64
	for _, r := range rows {
		for _, l := range r.links {
			if l.batch == nil {
				hiders = append(hiders, hider{member{r, l.revision}, l.missedAfter})
				begins = append(begins, l.missedAfter)
			}
		}
	}
	slices.Sort(begins)
	slices.SortFunc(hiders, func(a, b hider) int { return cmp.Compare(a.revision, b.revision) })

	for _, b := range batches {
		if b.missing == 0 {
			continue
		}
		for len(hiders) > 0 && hiders[0].revision <= b.Revision() {
			hiders = hiders[1:]
		}
		begun, _ := slices.BinarySearch(begins, b.Revision())
		switch candidates := begun - (len(begins) - len(hiders)); {
		case candidates < b.missing:
			t.leave(b, obstacle{kind: rowsMissing})
		case candidates > b.missing:
			t.incomplete = append(t.incomplete, b)
		default:
			for i := 0; candidates > 0; i++ {
				if h := hiders[i]; h.after < b.Revision() {
					b.join(h.member)
					candidates--
				}
			}
		}
	}
}

// join adds a change to the batch.
func (b *tiedBatch) join(m member) {
	b.members = append(b.members, m)
	byRevision := func(l link, revision uint64) int { return cmp.Compare(l.revision, revision) }
	i, _ := slices.BinarySearchFunc(m.row.links, m.revision, byRevision)
	m.row.links = slices.Insert(m.row.links, i, link{revision: m.revision, batch: b})
}

// keep makes a row's changes up to a revision stay, and with them their batches.
func (t *ties) keep(r *tiedRow, revision uint64) {
	for len(r.cuts) > 0 && r.cuts[0] <= revision {
		r.cuts, r.writes = r.cuts[1:], false
	}
	cut := uint64(math.MaxUint64)
	if len(r.cuts) > 0 {
		cut = r.cuts[0]
	}
	for ; len(r.links) > 0 && r.links[0].revision < cut; r.links = r.links[1:] {
		if l := r.links[0]; l.batch != nil {
			t.leave(l.batch, obstacle{kind: rowStays, stays: member{r, l.revision}})
		} else {
			t.leaveIncomplete(l.missedAfter, l.revision)
		}
	}
}

// leaveIncomplete leaves the batches with missing rows that end between two revisions.
func (t *ties) leaveIncomplete(after, before uint64) {
	byRevision := func(b *tiedBatch, revision uint64) int { return cmp.Compare(b.Revision(), revision) }
	from, _ := slices.BinarySearchFunc(t.incomplete, after+1, byRevision)
	to, _ := slices.BinarySearchFunc(t.incomplete, before, byRevision)
	for _, b := range t.incomplete[from:to] {
		t.leave(b, obstacle{kind: rowsMissing})
	}
	t.incomplete = slices.Delete(t.incomplete, from, to)
}

func (t *ties) leave(b *tiedBatch, why obstacle) {
	if b.obstacle.kind == 0 {
		b.obstacle, t.staying = why, append(t.staying, b)
	}
}

// spread keeps the rows of the batches that stay, which may make further batches stay.
func (t *ties) spread() {
	for ; len(t.staying) > 0; t.staying = t.staying[1:] {
		for _, m := range t.staying[0].members {
			t.keep(m.row, m.revision)
		}
	}
}

// groupsOf returns the sets of several written rows that the undone batches connect.
func groupsOf(rows []*tiedRow, batches []*tiedBatch) [][]*tiedRow {
	for _, r := range rows {
		r.leader = nil
	}
	for _, b := range batches {
		for i := 1; i < len(b.members) && b.obstacle.kind == 0; i++ {
			if first, other := b.members[0].row.head(), b.members[i].row.head(); first != other {
				other.leader = first
			}
		}
	}

	var groups [][]*tiedRow
	index := map[*tiedRow]int{}
	for _, r := range rows {
		if !r.writes {
			continue
		}
		i, ok := index[r.head()]
		if !ok {
			i, groups = len(groups), append(groups, nil)
			index[r.head()] = i
		}
		groups[i] = append(groups[i], r)
	}
	return slices.DeleteFunc(groups, func(group []*tiedRow) bool { return len(group) < 2 })
}

// head returns the row that stands for r's group.
func (r *tiedRow) head() *tiedRow {
	for r.leader != nil {
		r.leader = cmp.Or(r.leader.leader, r.leader)
		r = r.leader
	}
	return r
}
