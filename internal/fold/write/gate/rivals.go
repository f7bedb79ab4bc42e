package gate

import (
	"context"
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file finds the rivals of a write: the rows that have one of its unique values, and those whose key is another
// spelling of its host, path or range.

// maxDuplicates limits the rivals for one unique value.
const maxDuplicates = 16

// Query asks for the rivals of some operations on one table. A command sends it to a node in JSON.
type Query struct {
	Table   *rowcodec.Table `json:"-"`
	Indexes *index.Table    `json:"-"`
	// Tuples are the unique values.
	Tuples [][]byte `json:"tuples,omitempty"`
	// Spelled has the operations whose twins are wanted.
	Spelled []Spelled `json:"spelled,omitempty"`
	// IsRewritten, if not nil, is true for the keys that don't count as rivals for a value.
	IsRewritten func(key string) bool `json:"-"`

	twins *index.Twins // nil if the table can't have any
}

// Spelled is the part of an operation on which its twins depend.
type Spelled struct {
	Key         string `json:"key"`
	Value       []byte `json:"value,omitempty"`
	ContentType string `json:"content_type,omitempty"`
	Deletes     bool   `json:"deletes,omitempty"`
}

func (s Spelled) op() *kv.BatchOp {
	op := &kv.BatchOp{Key: s.Key, Value: s.Value, Put: kv.PutOptions{ContentType: s.ContentType}}
	if s.Deletes {
		op.Kind = kv.BatchDelete
	}
	return op
}

// Rival is a row that has a Tuple of a Query, or is a twin of the key TwinOf.
type Rival struct {
	Key    string `json:"key"`
	Tuple  []byte `json:"tuple,omitempty"`
	TwinOf string `json:"twin_of,omitempty"`
	// Served is zero for a row that was found in the bucket.
	Served
	// isConfirmed is true for a row that another node has confirmed, and not named.
	isConfirmed bool
}

// Answer is a node's answer to a Query.
type Answer struct {
	Rivals []Rival `json:"rivals,omitempty"`
	// Rejects is true if the node rejects a value of the table. No index has such a value.
	Rejects bool `json:"rejects,omitempty"`
	// Error says why the node could not answer, or is empty.
	Error string `json:"error,omitempty"`
}

// InStore answers the query from a store that has its indexes. row is Rows.Row for that store. A key that has a row
// gets no twins, so that existing twins stay editable.
func (q *Query) InStore(ctx context.Context, g store.Getter, row func(key string) Served) (all []Rival, _ error) {
	for _, tuple := range q.Tuples {
		limit := len(all) + maxDuplicates
		err := q.Indexes.EachKeyWith(ctx, g, string(tuple), func(key string) bool {
			if q.IsRewritten == nil || !q.IsRewritten(key) {
				all = append(all, Rival{Key: key, Tuple: tuple, Served: row(key)})
			}
			return len(all) < limit
		})
		if err != nil {
			return all, err
		}
	}

	if len(q.Spelled) == 0 {
		return all, nil
	}
	twins := index.NewTwins(q.Indexes)
	for _, s := range q.Spelled {
		if twins == nil || row(s.Key).Exists() {
			continue
		}
		keys, err := twins.Stored(g, s.op())
		if err != nil {
			return all, err
		}
		for _, key := range keys {
			all = append(all, Rival{Key: key, TwinOf: s.Key, Served: row(key)})
		}
	}
	return all, nil
}

// Prefixes returns what a listing must cover to answer the query.
func (q *Query) Prefixes() []string {
	if len(q.Tuples) > 0 || len(q.Spelled) != 1 {
		return []string{q.Table.Schema.Prefix()}
	}
	return []string{index.NewTwins(q.Indexes).Prefix(q.Spelled[0].Key)}
}

// Matcher returns a function that answers the query for one row of a listing. It finds no twins of a delete.
func (q *Query) Matcher() func(row *kv.Update) []Rival {
	wanted := make(map[string]bool, len(q.Tuples))
	for _, tuple := range q.Tuples {
		wanted[string(tuple)] = true
	}
	twins := index.NewTwins(q.Indexes)
	for _, s := range q.Spelled {
		if !s.Deletes {
			_, _ = twins.Add(nil, s.op()) // only a store can fail
		}
	}

	return func(row *kv.Update) (all []Rival) {
		if row.Op != kv.OpPut || !q.Table.Schema.Accepts(row.Key) {
			return nil
		}
		for _, v := range q.Indexes.ValuesOf(row.Key, row.Value, row.ContentType) {
			if wanted[v.Tuple] {
				all = append(all, Rival{Key: row.Key, Tuple: []byte(v.Tuple)})
			}
		}
		if len(q.Spelled) > 0 {
			listed := Spelled{Key: row.Key, Value: row.Value, ContentType: row.ContentType}
			for _, twin := range twins.Among(listed.op()) {
				all = append(all, Rival{Key: row.Key, TwinOf: twin.Key})
			}
		}
		return all
	}
}

// prepareSearches fills values and queries. It returns false if no operation can have a rival.
func (a *admission) prepareSearches(ctx context.Context) (bool, error) {
	if a.Rows == nil && !a.mayClaim {
		return false, nil
	}
	for i := range a.ops {
		op := &a.ops[i]
		if op.Indexes == nil || op.isLeftOut {
			continue
		}
		a.addValues(i)
		if q := a.queryOf(op); a.Rows != nil && q.twins != nil && mayAddTwin(op) {
			deletes := op.Kind == kv.BatchDelete
			q.Spelled = append(q.Spelled, Spelled{op.Key, op.Value, op.Put.ContentType, deletes})
		}
	}
	if len(a.values) == 0 && !slices.ContainsFunc(a.queries, func(q *Query) bool { return len(q.Spelled) > 0 }) {
		return false, nil
	}
	a.indexKeys()

	if a.mayClaim && len(a.values) > 0 {
		var err error
		if a.memo, err = memoOf(ctx, a.Bucket); err != nil {
			return false, a.refuse(a.values[0].at, bucket.NotWritten(err))
		}
	}
	if a.memo == nil {
		a.queryValues()
	}
	return a.Rows != nil || a.memo != nil, nil
}

func (a *admission) indexKeys() {
	a.byKey = make(map[string]int, len(a.ops))
	for i := range a.ops {
		if !a.ops[i].isLeftOut {
			a.byKey[a.ops[i].Key] = i
		}
	}
}

// queryValues makes the queries ask for the values that are to be checked.
func (a *admission) queryValues() {
	for _, q := range a.queries {
		q.Tuples = nil
	}
	for _, v := range a.values {
		if v.isChecked {
			q := a.queryOf(&a.ops[v.at])
			q.Tuples = append(q.Tuples, []byte(v.Tuple))
		}
	}
}

func (a *admission) queryOf(op *Op) *Query {
	for _, q := range a.queries {
		if q.Indexes == op.Indexes {
			return q
		}
	}
	q := &Query{Table: op.Table, Indexes: op.Indexes, IsRewritten: a.isRewritten, twins: index.NewTwins(op.Indexes)}
	a.queries = append(a.queries, q)
	return q
}

func (a *admission) isRewritten(key string) bool {
	_, is := a.byKey[key]
	return is || (a.isOpen != nil && a.isOpen(key))
}

// findRivals fills twins and duplicates.
func (a *admission) findRivals(ctx context.Context) error {
	a.twins, a.duplicates = nil, nil
	for _, q := range a.queries {
		if a.Rows == nil || len(q.Tuples)+len(q.Spelled) == 0 {
			continue
		}
		rivals, err := a.Rows.Rivals(ctx, q)
		if err != nil {
			i := slices.IndexFunc(a.ops, func(op Op) bool { return op.Indexes == q.Indexes })
			return a.refuse(i, bucket.NotWritten(fmt.Errorf("look for duplicates: %w", err)))
		}
		for _, r := range rivals {
			a.addRival(r)
		}
	}
	return nil
}

func (a *admission) addRival(r Rival) {
	if a.twins == nil {
		a.twins, a.duplicates = map[string][]Rival{}, map[string][]Rival{}
	}
	if r.TwinOf != "" {
		a.twins[r.TwinOf] = append(a.twins[r.TwinOf], r)
	} else if !a.isRewritten(r.Key) {
		a.duplicates[string(r.Tuple)] = append(a.duplicates[string(r.Tuple)], r)
	}
}
