package journal

import "slices"

// surroundings has the changes that a Query leaves out, but that decide whether a revert would tear a batch.
type surroundings struct {
	// before has the changes of the last batch that begins at or before Since, up to that point.
	before []*Change
	// beside has the later changes of other keys, each from its first one that was or may have been part of a batch.
	beside []*Change
	keys   map[string]bool // of beside
	// rows counts the changes of the batches that don't state their number of rows, by Batch.First.
	rows map[uint64]int
}

func newSurroundings() surroundings {
	return surroundings{keys: map[string]bool{}, rows: map[uint64]int{}}
}

func (s *surroundings) count(b Batch) {
	if b.First != 0 && b.Bound == 0 {
		s.rows[b.First]++
	}
}

// add adds an entry that the query leaves out. isAfter is true if it follows Since.
func (s *surroundings) add(e *Entry, isAfter bool) {
	if isAfter {
		if e.Batch.First != 0 || e.Skip.Open || s.keys[e.Key] {
			s.beside, s.keys[e.Key] = append(s.beside, changeOf(e)), true
		}
		return
	}

	if len(s.before) > 0 && s.before[0].Batch.First < e.Batch.First {
		s.before = nil
	}
	isOfLastBatch := e.Batch.First != 0 && (len(s.before) == 0 || s.before[0].Batch.First == e.Batch.First)
	if isOfLastBatch {
		s.before = append(s.before, changeOf(e))
	}
}

// dropSingles clears the batch of each change that is its only row. A single write is sent as a batch if it has to
// check a fence or to claim a unique value.
func (s *surroundings) dropSingles(changes []*Change) {
	for _, c := range slices.Concat(changes, s.before, s.beside) {
		if c.Batch.Bound == 0 && s.rows[c.Batch.First] < 2 {
			c.Batch = Batch{}
		}
	}
}

// surrounded returns a history of h's changes and their surroundings, or nil if none belongs to a batch.
func (h *History) surrounded() (*History, error) {
	all := &History{Changes: slices.Concat(h.around.before, h.Changes, h.around.beside), keys: map[string]*keyHistory{}}
	if !slices.ContainsFunc(all.Changes, func(c *Change) bool { return c.Batch.First != 0 }) {
		return nil, nil
	}
	return all, all.link(h.store)
}
