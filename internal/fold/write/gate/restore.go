package gate

import (
	"context"
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// Restore finds the rows of a backup that would become duplicates. Unlike a plan, a restore goes on without those, and
// brings back the duplicates that the backup has. It keeps no values, apart from those that can have twins.
type Restore struct {
	Gate
	// InBackup returns the backup's row at a key, or nil.
	InBackup func(key string) (*kv.Update, error)

	queries []*Query
	// takers has the keys that are to get each value, and written all keys that are to be written or deleted.
	takers  map[string][]taker
	written map[string]bool
}

type taker struct{ key, index string }

// Add adds a write. indexes is nil for one that can't have a rival.
func (r *Restore) Add(op kv.BatchOp, table *rowcodec.Table, indexes *index.Table) {
	if indexes == nil {
		return
	}
	if r.written == nil {
		r.takers, r.written = map[string][]taker{}, map[string]bool{}
	}
	r.written[op.Key] = true
	if op.Kind == kv.BatchDelete {
		return
	}

	i := slices.IndexFunc(r.queries, func(q *Query) bool { return q.Indexes == indexes })
	if i < 0 {
		i = len(r.queries)
		r.queries = append(r.queries, &Query{Table: table, Indexes: indexes, twins: index.NewTwins(indexes)})
	}
	q := r.queries[i]
	for _, v := range indexes.ValuesOf(op.Key, op.Value, op.Put.ContentType) {
		if r.takers[v.Tuple] == nil {
			q.Tuples = append(q.Tuples, []byte(v.Tuple))
		}
		r.takers[v.Tuple] = append(r.takers[v.Tuple], taker{op.Key, v.Index})
	}
	if q.twins != nil {
		q.Spelled = append(q.Spelled, Spelled{
			Key: op.Key, Value: slices.Clone(op.Value), ContentType: op.Put.ContentType,
		})
	}
}

// Refusals returns a *DuplicateError or a *TwinError for each key that must be left out.
func (r *Restore) Refusals(ctx context.Context) (map[string]error, error) {
	type clash struct {
		key, rival string
		err        error
	}
	var clashes []clash
	for _, q := range r.queries {
		if len(q.Tuples)+len(q.Spelled) == 0 {
			continue
		}
		rivals, err := r.Rows.Rivals(ctx, q)
		if err == nil {
			err = r.eachClash(ctx, q, rivals, func(key, rival string, err error) {
				clashes = append(clashes, clash{key, rival, err})
			})
		}
		if err != nil {
			return nil, fmt.Errorf("look for duplicates: %w", err)
		}
	}

	// A rival that is to be written gives its value up, unless it is left out itself.
	refusals := map[string]error{}
	for found := -1; found < len(refusals); {
		found = len(refusals)
		for _, c := range clashes {
			if staysAsItIs := !r.written[c.rival] || refusals[c.rival] != nil; staysAsItIs && refusals[c.key] == nil {
				refusals[c.key] = c.err
			}
		}
	}
	return refusals, nil
}

// eachClash visits each row that would be a new duplicate of a rival, if that stayed as it is.
func (r *Restore) eachClash(
	ctx context.Context, q *Query, rivals []Rival, visit func(key, rival string, err error),
) error {
	type holder struct{ key, tuple string }
	holds := map[holder]bool{}
	for _, rival := range rivals {
		holds[holder{rival.Key, string(rival.Tuple)}] = true
	}

	a := &admission{Gate: r.Gate}
	for _, rival := range rivals {
		backedUp, err := r.InBackup(rival.Key)
		if err != nil {
			return err
		}
		isRivalsValue := func(v index.Value) bool { return v.Tuple == string(rival.Tuple) }
		if backedUp != nil && (rival.TwinOf != "" || slices.ContainsFunc(valuesOf(q.Indexes, backedUp), isRivalsValue)) {
			continue
		}
		h, err := a.holdingOf(ctx, rival.Key, rival.Served)
		if err != nil {
			return err
		}

		if rival.TwinOf != "" {
			if twin, ok := q.twins.Between(rival.TwinOf, rival.Key); ok && h.exists() {
				visit(rival.TwinOf, rival.Key, &TwinError{Twin: twin, table: q.Table.Schema})
			}
		} else if h.isServed || slices.ContainsFunc(valuesOf(q.Indexes, h.last), isRivalsValue) {
			for _, t := range r.takers[string(rival.Tuple)] {
				if !holds[holder{t.key, string(rival.Tuple)}] {
					visit(t.key, rival.Key, &DuplicateError{Index: t.index, rival: rival.Key})
				}
			}
		}
	}
	return nil
}
