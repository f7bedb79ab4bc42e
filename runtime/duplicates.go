package runtime

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/store"
)

// DuplicateStatus describes a unique index in which several rows have the same value. A lookup of that value returns
// none of them.
type DuplicateStatus struct {
	// Table names the table, as TableStatus.Name does.
	Table string `json:"table"`
	Index string `json:"index"`
	// Values is the number of values that several rows have.
	Values uint64 `json:"values"`
	// Keys names up to four rows that share one of them. A * replaces each part of a key that would show the value.
	Keys []string `json:"keys"`
}

const (
	// duplicateDelay is the time from a change to the search. One search covers all changes within it.
	duplicateDelay = time.Second
	// duplicateRest is the pause after a search, for each entry that it has read. It bounds their share of the CPU.
	duplicateRest = 60 * time.Microsecond

	hintDuplicates = "a lookup of such a value returns none of its rows: change or delete all but one; " +
		"if rows may lack the value, make the field optional"
)

// duplicateSearch finds the duplicates in one table's unique indexes. It reads them in the background, after a start
// and after they have changed. A check in the commit would cost a read for each new value.
type duplicateSearch struct {
	table    *table
	touched  bool        // by the commit in progress
	upToDate atomic.Bool // the indexes have not changed since the last search began
	changed  task.Signal
	found    atomic.Pointer[[]index.Duplicates]
	warnings throttle
}

// duplicateSearches has a search for each table with a unique index.
type duplicateSearches []*duplicateSearch

func newDuplicateSearches(tables []*table) (all duplicateSearches) {
	for _, t := range tables {
		if t.indexes.HasUnique() {
			s := &duplicateSearch{table: t}
			s.found.Store(new([]index.Duplicates))
			all = append(all, s)
		}
	}
	return all
}

// begin notes whose indexes the ops of a commit change.
func (all duplicateSearches) begin(ops []store.Op) {
	for _, s := range all {
		s.touched = s.table.indexes.ChangesUnique(ops)
	}
}

// applied asks for a search of the indexes that the commit has changed.
func (all duplicateSearches) applied() {
	for _, s := range all {
		if s.touched && s.upToDate.Swap(false) {
			s.changed.Notify()
		}
	}
}

// addTo fills in the duplicates of a status that has its tables.
func (all duplicateSearches) addTo(out *Status) {
	for _, s := range all {
		for _, d := range *s.found.Load() {
			out.Duplicates = append(out.Duplicates, DuplicateStatus{
				Table: out.Tables[s.table.position].Name, Index: d.Index, Values: d.Values, Keys: slices.Clone(d.Keys),
			})
		}
	}
}

// keepFindingDuplicates runs the searches until Close.
func (f *Fold) keepFindingDuplicates() {
	g := core.Tasks(f)
	for _, s := range f.sink.duplicates {
		g.Add(task.Task{
			Name:  "find duplicates",
			Do:    func(ctx context.Context) (task.Next, error) { return s.run(ctx, f) },
			Wake:  []*task.Signal{&s.changed, &g.Changed},
			Delay: duplicateDelay,
			Retry: task.Pace{Least: time.Minute},
		})
	}
}

func (s *duplicateSearch) run(ctx context.Context, f *Fold) (task.Next, error) {
	if mixesOldAndNewRows(f.fitness()) { // the group's Changed signals the end of that
		return task.Next{}, nil
	}
	if s.upToDate.Swap(true) {
		return task.Next{}, nil
	}
	t := s.table
	found, entries, err := t.indexes.FindDuplicates(ctx, t.store)
	next := task.Next{Rest: time.Duration(entries) * duplicateRest}
	if err != nil {
		t.noteDamage(err)
		s.upToDate.Store(false)
		return next, err
	}
	before := *s.found.Swap(&found)
	if hasNewDuplicates(before, found) && s.warnings.allow() {
		for _, d := range found {
			f.sink.log.Warn("fold: duplicates in a unique index",
				"table", t.Name, "index", d.Index, "values", d.Values, "keys", d.Keys, "hint", hintDuplicates)
		}
	}
	return next, nil
}

// mixesOldAndNewRows reports whether the fold is loading or repairing its rows. A value that has moved may then be in
// both its old and its new row.
func mixesOldAndNewRows(s Status) bool {
	firstLoad := !s.Hydrated && !s.Resumed
	return firstLoad || s.CatchingUp || s.State == StateRepairing
}

// hasNewDuplicates reports whether some index has more of them than before.
func hasNewDuplicates(before, now []index.Duplicates) bool {
	for _, d := range now {
		i := slices.IndexFunc(before, func(old index.Duplicates) bool { return old.Index == d.Index })
		if i < 0 || d.Values > before[i].Values {
			return true
		}
	}
	return false
}
