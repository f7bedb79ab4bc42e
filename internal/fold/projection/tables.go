package projection

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// metaIncomplete lists the tables that a store did not have while it applied records, separated by spaces.
const metaIncomplete = "incomplete"

// incomplete returns those of the tables that the rows in g did not have for all records up to their cursor.
func incomplete(g store.Getter, c kv.Cursor, tables []string) (names []string, err error) {
	marked, err := store.Meta(g, metaIncomplete)
	if err != nil || c.IsNone() {
		return nil, err
	}
	for _, name := range tables {
		record, err := store.Meta(g, store.MetaSchema+name)
		if err != nil {
			return nil, err
		}
		if record == nil || strings.Contains(string(record), schema.AgainUnregistered) || slices.Contains(strings.Fields(string(marked)), name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// mustBeWhole returns those of the tables that may not be partial.
func (r *Rebuilder) mustBeWhole(tables []string) []string {
	return slices.DeleteFunc(slices.Clone(tables), func(name string) bool { return slices.Contains(r.Partial, name) })
}

// partialHint is the way to add a table although no node has built it from the stream's first record.
const partialHint = "if a new table needs only later records, pass its description to fold.AllowPartialTable"

// MarkIncomplete records which of the tables, given by the full names of their messages, are new to the store of a stream.
// It must precede the migration, after which they look like the others. former has the stored names of renamed tables.
func MarkIncomplete(
	ctx context.Context, s store.Store, stream string, tables []string, former map[string]string,
) error {
	labels, err := layout.ReadLabels(s)
	if err != nil || labels.Bucket != stream {
		return err
	}
	var names []string
	for _, name := range tables {
		stored := cmp.Or(former[name], name)
		lacking, err := incomplete(s, s.Cursor(), []string{stored})
		if err != nil {
			return err
		}
		if len(lacking) > 0 { // under both names, in case the migration does not follow
			names = append(names, slices.Compact([]string{stored, name})...)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return s.Apply(ctx, &store.Batch{Ops: []store.Op{incompleteOp(names)}}, s.Cursor())
}

func incompleteOp(names []string) store.Op {
	return store.Op{Key: store.MetaKey(metaIncomplete), Value: []byte(strings.Join(names, " ")), Delete: len(names) == 0}
}
