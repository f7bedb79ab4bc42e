package gate

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
)

// This file refuses a new row that differs from another only in the spelling of a pattern in its key. A match would
// serve one of the two, so the write or a later delete would have no effect. It also refuses the delete of a key that
// never existed, if that key has such a twin. Tables with KEY_TYPE_HOST and KEY_TYPE_PATH have only one spelling.

// TwinError is such a refusal.
type TwinError struct {
	index.Twin
	table *schema.Table
}

func (e *TwinError) Error() string {
	where, advice := "the row", "use that spelling, or delete that row"
	if !e.Stored {
		where, advice = "another new row", "leave one out"
	}
	if e.Field.Match != schema.MatchCIDR {
		advice += "; to have writes and reads convert every spelling, declare " + spellingOption(e.table, e.Field)
	}
	const text = "%v: %s at %q spells it %q, and a match would serve only one of the two; %s"
	return fmt.Sprintf(text, ErrDuplicate, where, e.Key, e.Spelling, advice)
}

func (*TwinError) Unwrap() error { return ErrDuplicate }

// spellingOption returns the option that gives a key field one spelling, and keeps its encoding.
func spellingOption(t *schema.Table, f *schema.IndexField) string {
	enc := ""
	for _, v := range t.Vars {
		if v.Name == f.Name && v.Enc != keyenc.EncESC {
			enc = " enc: ENCODING_" + v.Enc.String()
		}
	}
	return fmt.Sprintf("part: {name: %q type: KEY_TYPE_%s%s}", f.Name, f.Match, enc)
}

// mayAddTwin is false if the caller knows that the key has a row, or means this very key.
func mayAddTwin(op *Op) bool {
	if op.Kind == kv.BatchDelete {
		return !op.Purge && op.At.IsUnknown()
	}
	return op.Old == nil || op.Old.Op != kv.OpPut
}

// checkSpellings returns an error for each operation that it refuses.
func (a *admission) checkSpellings(ctx context.Context) error {
	var errs []error
	for _, q := range a.queries {
		for _, s := range q.Spelled {
			i := a.byKey[s.Key]
			twin, err := a.twinOf(ctx, q.twins, &a.ops[i])
			if err != nil {
				return a.refuse(i, bucket.NotWritten(fmt.Errorf("check for another spelling: %w", err)))
			}
			if twin != nil {
				errs = append(errs, a.refuse(i, &TwinError{Twin: *twin, table: q.Table.Schema}))
			}
		}
	}
	return errors.Join(errs...)
}

// twinOf returns the twin that rules op out, or nil. It records op in finder.
func (a *admission) twinOf(ctx context.Context, finder *index.Twins, op *Op) (*index.Twin, error) {
	var twins []index.Twin
	deletes := op.Kind == kv.BatchDelete
	if !deletes && len(a.ops) > 1 && !a.Rows.Row(op.Key).Exists() {
		twins, _ = finder.Add(nil, &op.BatchOp) // only a store can fail
	}

	for _, rival := range a.twins[op.Key] {
		i, isNamed := a.byKey[rival.Key]
		if len(twins) > 0 || (isNamed && (deletes || a.ops[i].Kind == kv.BatchDelete)) {
			continue
		}
		// The node may be behind, as it always is in a hook.
		h, err := a.holdingOf(ctx, rival.Key, rival.Served)
		if err != nil {
			return nil, err
		}
		if twin, ok := finder.Between(op.Key, rival.Key); ok && h.exists() {
			twins = append(twins, twin)
		}
	}
	if len(twins) == 0 {
		return nil, nil
	}

	own, err := a.lastMessage(ctx, op.Key)
	wasDeletedBefore := deletes && err == nil && !own.Version.IsUnknown()
	if err != nil || own.Op == kv.OpPut || wasDeletedBefore {
		return nil, err
	}
	return &twins[0], nil
}
