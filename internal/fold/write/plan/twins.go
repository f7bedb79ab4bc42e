package plan

import (
	"cmp"
	"fmt"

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

// checkWantedTwins records row i, and refuses it if an earlier row is its twin.
func (w *wanted) checkWantedTwins(i int) {
	finder := w.twins[w.tables[i]]
	if finder == nil {
		return
	}
	if twins, _ := finder.Add(nil, putOf(w.Rows[i].Key, &w.Rows[i].Value)); len(twins) > 0 { // only a store can fail
		other := &w.Rows[w.byKey[twins[0].Key]]
		w.refuse(i, twinError(cmp.Or(other.Source, other.Key), twins[0], "leave one out"))
	}
}

// twinsOf returns the wanted rows that are twins of a stored one.
func (w *wanted) twinsOf(t *rowcodec.Table, key string, s *Stored) []index.Twin {
	if w.twins[t] == nil || !s.Exists() {
		return nil
	}
	return w.twins[t].Among(putOf(key, &s.Value))
}

func putOf(key string, v *Value) *kv.BatchOp {
	return &kv.BatchOp{Key: key, Value: v.Bytes, Put: kv.PutOptions{ContentType: v.ContentType}}
}

func twinError(other string, twin index.Twin, advice string) error {
	return fmt.Errorf("%w: %s has another spelling of the same %s, and a match would serve only one of the two; %s", ErrDuplicate, other, twin.Field.Name, advice)
}
