package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
)

// wanted is a request with its rows by key and by unique value.
type wanted struct {
	Request
	byKey     map[string]int
	byTuple   map[string]int
	tables    []*rowcodec.Table // of each row
	uniques   map[*rowcodec.Table]*index.Uniques
	twins     map[*rowcodec.Table]*index.Twins
	hasUnique map[*rowcodec.Table]bool // a row of the table has a unique value
	spared    map[int]bool             // by Request.Spares
	problems  []*RowError
}

// Check returns a *RowError for each row that has the key or a unique value of an earlier one.
func Check(r Request) error {
	_, err := newWanted(r)
	return err
}

func newWanted(r Request) (_ *wanted, err error) {
	w := &wanted{
		Request: r, byKey: make(map[string]int, len(r.Rows)), byTuple: map[string]int{}, tables: make([]*rowcodec.Table, len(r.Rows)),
		uniques: map[*rowcodec.Table]*index.Uniques{}, hasUnique: map[*rowcodec.Table]bool{},
		twins: map[*rowcodec.Table]*index.Twins{},
	}
	for _, p := range r.Prune {
		if p.Table != nil && !slices.Contains(w.Tables, p.Table) {
			w.Tables = append(slices.Clip(w.Tables), p.Table)
		}
	}
	for _, t := range w.Tables {
		if err := w.findTwins(t); err != nil {
			return nil, err
		}
		if w.uniques[t], err = index.NewUniques(t); err != nil {
			return nil, err
		}
	}
	for i := range r.Rows {
		w.add(i)
	}
	return w, w.err()
}

func (w *wanted) add(i int) {
	row := &w.Rows[i]
	if first, twice := w.byKey[row.Key]; twice {
		w.refuse(i, fmt.Errorf("%w: %s has the same key", ErrDuplicate, cmp.Or(w.Rows[first].Source, fmt.Sprint("row ", first))))
		return
	}
	t := w.tableOf(row.Key)
	w.byKey[row.Key], w.tables[i] = i, t
	if !w.AllowStrays && w.IsStray(row.Key, t) {
		w.refuse(i, errors.New("the row is outside the pruned prefixes of its table; "+
			"correct its key, add its prefix, or plan it separately"))
		return
	}
	if row.Delete || w.AllowDuplicates {
		return
	}
	w.checkWantedTwins(i)
	if w.uniques[t] == nil {
		return
	}
	w.uniques[t].Each(row.Key, row.Bytes, row.ContentType, func(name string, tuple []byte) {
		if indexesStatus(t, name) { // the wanted row lacks that value
			return
		}
		if first, twice := w.byTuple[string(tuple)]; twice {
			other := cmp.Or(w.Rows[first].Source, w.Rows[first].Key)
			w.refuse(i, fmt.Errorf("%w: %s has the same value in the unique index %s", ErrDuplicate, other, name))
			return
		}
		w.byTuple[string(tuple)], w.hasUnique[t] = i, true
	})
}

// IsStray reports whether the request is limited to some prefixes of a table, and none of them has the key.
func (r *Request) IsStray(key string, t *rowcodec.Table) (limited bool) {
	for _, p := range r.Prune {
		if p.contains(key, t) {
			return false
		}
		isOfTable := t != nil && p.Table != nil && p.Table.Schema.Message == t.Schema.Message
		limited = limited || isOfTable
	}
	return limited
}

// indexesStatus reports whether the index with that name has a status field.
func indexesStatus(t *rowcodec.Table, name string) bool {
	return slices.ContainsFunc(t.Schema.Indexes, func(ix schema.Index) bool {
		return ix.Name == name && slices.ContainsFunc(ix.Fields, func(f schema.IndexField) bool { return t.IsStatus(f.Name) })
	})
}

// tableOf returns the table whose pattern matches key, or nil. It checks the key's tokens, which is slow, only to choose among several.
func (w *wanted) tableOf(key string) (found *rowcodec.Table) {
	for _, t := range w.Tables {
		if t.Schema.Matches(key) && (found == nil || t.Schema.Accepts(key)) {
			found = t
		}
	}
	return found
}

// clashes calls visit with each wanted row that has a unique value of the stored row.
func (w *wanted) clashes(t *rowcodec.Table, key string, s *Stored, visit func(row int, index string)) {
	if !w.hasUnique[t] || !s.Exists() {
		return
	}
	w.uniques[t].Each(key, s.Bytes, s.ContentType, func(name string, tuple []byte) {
		if row, ok := w.byTuple[string(tuple)]; ok && w.Rows[row].Key != key {
			visit(row, name)
		}
	})
}

func (w *wanted) refuse(i int, err error) {
	if w.spared[i] { // it is not written, so it contradicts no row
		return
	}
	w.problems = append(w.problems, &RowError{Index: i, Source: w.Rows[i].Source, Key: w.Rows[i].Key, Err: err})
}

// err returns the problems in the order of their rows, or nil.
func (w *wanted) err() error {
	slices.SortStableFunc(w.problems, func(a, b *RowError) int { return cmp.Compare(a.Index, b.Index) })
	errs := make([]error, len(w.problems))
	for i, p := range w.problems {
		errs[i] = p
	}
	return errors.Join(errs...)
}
