package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/adopt/after"
	"github.com/typedfold/fold/examples/adopt/before"
	"github.com/typedfold/fold/examples/adopt/gen/flags/v1/flagsv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// report is the result of one comparison.
type report struct {
	revision uint64
	equal    int
	skipped  int // keys that were written during the comparison
	differ   []string
	rejected []string
}

func (r report) String() string {
	head := fmt.Sprintf("revision %d: %d equal, %d different, %d rejected, %d skipped", r.revision, r.equal, len(r.differ), len(r.rejected), r.skipped)
	return strings.Join(slices.Concat([]string{head}, r.differ, r.rejected), "\n  ")
}

// compare compares every row of the map and the fold. The two advance independently, so it copies the map, waits until the
// fold is at least as far, and skips a key that differs if the bucket has a newer write to it than the copy.
func compare(ctx context.Context, bucket runtime.Bucket, old *before.Flags, next *after.DB) (report, error) {
	old.RLock()
	inMap, r := maps.Clone(old.Rows), report{revision: old.Revision}
	old.RUnlock()
	if err := next.WaitApplied(ctx, fold.Seq(r.revision)); err != nil {
		return r, err
	}
	inFold := map[string]before.Flag{}
	for row, err := range next.Tables.Flag.List(ctx, flagsv1fold.FlagAll()) {
		if err != nil {
			return r, err
		}
		inFold["flag."+row.Key.App+"."+row.Key.Name] = before.Flag{Enabled: row.Value.GetEnabled(), Percent: row.Value.GetPercent()}
	}
	keys := slices.AppendSeq(slices.Collect(maps.Keys(inMap)), maps.Keys(inFold))
	slices.Sort(keys)
	for _, key := range slices.DeleteFunc(slices.Compact(keys), kv.Reserved) {
		was, is := describe(inMap, key), describe(inFold, key)
		if was == is {
			r.equal++
			continue
		}
		switch e, err := bucket.Entry(ctx, key); {
		case err != nil && !errors.Is(err, kv.ErrKeyNotFound):
			return r, err
		case e.Version.Seq() > r.revision:
			r.skipped++
		default:
			r.differ = append(r.differ, fmt.Sprintf("%q: the map has %s, the node has %s", key, was, is))
		}
	}
	for rej, err := range next.Tables.Flag.Rejected(ctx) {
		if err != nil {
			return r, err
		}
		r.rejected = append(r.rejected, fmt.Sprintf("%q: %v: %q", rej.Key, rej.Code, rej.Err))
	}
	return r, nil
}

func describe(rows map[string]before.Flag, key string) string {
	if flag, ok := rows[key]; ok {
		return fmt.Sprintf("%+v", flag)
	}
	return "no row"
}
