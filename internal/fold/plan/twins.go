package plan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// findTwins prepares the check of a table's rows for twins, if the request asks for it.
func (w *wanted) findTwins(t *rowcodec.Table) error {
	if !w.RefuseTwins || w.AllowDuplicates {
		return nil
	}
	x, err := index.Compile(t, nil)
	w.twins[t] = index.NewTwins(x)
	return err
}

// addTwin records a row, and returns its twins among those recorded before.
func (w *wanted) addTwin(t *rowcodec.Table, key string, v *Value) []index.Twin {
	if w.twins[t] == nil {
		return nil
	}
	twins, _ := w.twins[t].Add(nil, &kv.BatchOp{Key: key, Value: v.Bytes, Put: kv.PutOptions{ContentType: v.ContentType}}) // only a store can fail
	return twins
}

// checkWantedTwins refuses row i if an earlier row is its twin.
func (w *wanted) checkWantedTwins(i int) {
	if twins := w.addTwin(w.tables[i], w.Rows[i].Key, &w.Rows[i].Value); len(twins) > 0 {
		other := &w.Rows[w.byKey[twins[0].Key]]
		w.refuse(i, twinError(cmp.Or(other.Source, other.Key), twins[0], "leave one out"))
	}
}

// checkStoredTwins refuses each new row that has a twin in the bucket, unless the plan deletes that.
func (c *comparison) checkStoredTwins(ctx context.Context) error {
	prefixes := map[string]bool{}
	for i := range c.plan.Changes {
		change := &c.plan.Changes[i]
		if change.Kind != Add || c.twins[change.Table] == nil {
			continue
		}
		prefix := c.twins[change.Table].Prefix(change.Key)
		if !slices.ContainsFunc(c.Prune, func(p Prefix) bool { return p.Table == change.Table && strings.HasPrefix(prefix, p.Text) }) {
			prefixes[prefix] = true
		}
	}
	if len(prefixes) == 0 {
		return nil
	}
	return c.list(ctx, slices.Sorted(maps.Keys(prefixes)), func(key string, s Stored) {
		t := c.tableOf(key)
		if _, wanted := c.byKey[key]; wanted || !s.Exists() || c.isPruned(key, t) {
			return
		}
		for _, twin := range c.addTwin(t, key, &s.Value) {
			if row, ok := c.byKey[twin.Key]; ok && !c.stored[row].Exists() {
				c.refuse(row, twinError(fmt.Sprintf("the bucket's row %q", key), twin, "use that spelling, or delete that row"))
				return
			}
		}
	})
}

func twinError(other string, twin index.Twin, advice string) error {
	return fmt.Errorf("%w: %s has another spelling of the same %s, and a match would serve only one of the two; %s", ErrDuplicate, other, twin.Field.Name, advice)
}
