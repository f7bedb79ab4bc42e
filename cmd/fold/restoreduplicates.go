package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// This file keeps fold put-back and fold restore-bucket from giving a row a value that another row has taken since.

// eachChange passes the writes of a restore to add. It can be called again.
type eachChange func(add func(plan.Change) error) error

type duplicateFlags struct {
	allowDuplicates bool
	schema          string
}

func (f *duplicateFlags) addDuplicateFlags(c *cobra.Command) {
	addAllowDuplicates(c, &f.allowDuplicates)
	c.Flags().StringVar(&f.schema, "schema", "", schemaUsage)
}

const hintDuplicates = "change or delete the other row, and run the command again; " +
	"to store the duplicate anyway, add --allow-duplicates"

// findDuplicates returns the sorted keys that a restore must leave out, and names the reason for each in a warning.
func (p *program) findDuplicates(ctx context.Context, f *duplicateFlags, x *pair, each eachChange) ([]string, error) {
	if f.allowDuplicates {
		return nil, nil
	}
	indexed, err := p.indexedTables(ctx, x, f.schema)
	if err != nil || len(indexed) == 0 {
		return nil, err
	}
	tables := codecs{own: indexed}
	rows, err := p.rowsOf(ctx, x, gateFlags{}, tables)
	if err != nil {
		return nil, err
	}

	x.prog.step("looking for duplicates")
	restore := gate.Restore{Bucket: rows.nodes.bucket, Rows: rows, InBackup: x.servedRow}
	err = each(func(c plan.Change) error {
		t := tables.find(c.Key)
		restore.Add(c.Op(), t, rows.indexesOf(t))
		return nil
	})
	if err != nil {
		return nil, err
	}
	refusals, err := restore.Refusals(ctx)
	keys := slices.Sorted(maps.Keys(refusals))
	for _, key := range keys {
		p.printWarning(fmt.Sprintf("%q is left out: %v", key, namingRival(refusals[key], strconv.Quote)))
	}
	return keys, err
}

// servedRow implements gate.Restore.InBackup.
func (x *pair) servedRow(key string) (*kv.Update, error) {
	var loader rowcodec.Loader
	defer loader.Release()
	row, err := loader.Load(x.store, key)
	if err != nil || !row.Exists {
		return nil, err
	}
	return &kv.Update{Op: kv.OpPut, Key: key, Value: slices.Clone(row.Value), ContentType: row.ContentType}, nil
}

// without leaves out the changes of some sorted keys.
func (each eachChange) without(keys []string) eachChange {
	return func(add func(plan.Change) error) error {
		return each(func(c plan.Change) error {
			if _, isLeftOut := slices.BinarySearch(keys, c.Key); isLeftOut {
				return nil
			}
			return add(c)
		})
	}
}
