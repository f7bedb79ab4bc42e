package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/store"
)

// fold status reads the first readReasons rejections of a target, and prints at most printedReasons for each of its folds.
const readReasons, printedReasons = 100, 3

// reasonText describes a rejection in one cell. Any of its parts may be empty.
func reasonText(code, field, detail string) string {
	if field != "" {
		code += " in " + field
	}
	return cli.Cell(strings.Join(strings.Fields(strings.TrimSuffix(code+": "+detail, ": ")), " "))
}

// askReasons sets Rejected for the running targets that have rejections.
func (s survey) askReasons(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	rejects := func(f foldhttp.FoldReport) bool {
		return f.SetAside > 0 || slices.ContainsFunc(f.Tables, func(t runtime.TableStatus) bool { return t.RejectedKeys > 0 })
	}
	var wg sync.WaitGroup
	for i := range s.Targets {
		if t := &s.Targets[i]; t.Report != nil && slices.ContainsFunc(t.Report.Folds, rejects) {
			wg.Go(func() {
				list, _ := t.client.Rejected(ctx, readReasons) // the status is of use without them
				t.Rejected = list.Keys
			})
		}
	}
	wg.Wait()
}

// storedReasons returns the first rejections of a store, as far as it can read them.
func storedReasons(ctx context.Context, g store.Getter) (keys []foldhttp.RejectedKey) {
	_ = store.Each(ctx, g, store.WithPrefix(layout.RejectionPrefix("")), func(it store.Iterator) (bool, error) {
		stored, err := it.Value()
		var r runtime.Rejection
		if err == nil && r.UnmarshalBinary(stored) == nil {
			keys = append(keys, foldhttp.RejectedKey{
				Table: r.Table, Key: r.Key, Field: r.Field, Code: r.Code.String(), Revision: r.Revision, Detail: r.Detail(),
			})
		}
		return len(keys) < readReasons, err
	})
	return keys
}

// printReasons prints the first rejections of the target's fold with a name. That is "" for a stopped store.
func (t *target) printReasons(w io.Writer, name string) {
	keys := slices.DeleteFunc(slices.Clone(t.Rejected), func(k foldhttp.RejectedKey) bool { return k.Fold != name })
	for _, k := range keys[:min(len(keys), printedReasons)] {
		what := cli.Quote(k.Key)
		if k.Record != nil {
			what = fmt.Sprint("record ", *k.Record)
		}
		cli.Line(w, "  rejection", what+": "+reasonText(k.Code, k.Field, k.Detail))
	}
}
