package main

import (
	"context"
	"slices"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file lets fold edit and fold delete name a row by its unique value.

const uniqueHelp = "In place of the key, you can give the fields of a unique index. The command then reads the table."

// noSuchValue means that no row has a unique value. It does not name the value, which may be a secret.
type noSuchValue struct{ error }

func (e noSuchValue) Unwrap() error { return e.error }

// rowKey returns the key that the arguments name, or that of the row with their unique value. more is as for wholeKey.
func (w *writeCommand) rowKey(ctx context.Context, args []string, more string) (string, error) {
	g := &getCommand{rowCommand: w.rowCommand}
	g.showSecrets = true // it prints no row
	exact, err := g.selectRows(args)
	isOpen := func(f schema.IndexField) bool {
		isGivenKeyField := w.table.Schema.HasVar(f.Name) && !slices.Contains(exact.Missing, f.Name)
		return !isGivenKeyField && !g.isFiltered(&f)
	}
	isGiven := func(ix schema.Index) bool { return ix.Unique && !slices.ContainsFunc(ix.Fields, isOpen) }
	isEmpty := func(arg string) bool { // it would match a row that lacks the field, as after an unset shell variable
		pair, ok := cli.ParsePair(arg)
		return ok && pair.Value == ""
	}
	if slices.ContainsFunc(args, isEmpty) {
		return w.wholeKey(args, more)
	}
	isWholeKey := err == nil && g.filters == nil && len(exact.Missing) == 0
	if err != nil || isWholeKey || !slices.ContainsFunc(w.table.Schema.Indexes, isGiven) {
		return w.wholeKey(args, more)
	}
	selection, err := exact.IgnoringCase(g.isFiltered)
	if err != nil {
		return "", err
	}

	var rows []kv.Entry
	mayBeKept := false
	err = g.withBucket(ctx, func(ctx context.Context, b *natskv.Bucket, prog *progress) (err error) {
		prog.step("reading the bucket")
		if g.nodes.bucket, err = b.Origin(ctx); err != nil { // a mirror may be behind
			return err
		}
		if rows, err = g.read(ctx, g.nodes.bucket, selection, prog); err != nil || g.nodes.SawAll() {
			return err
		}
		hasEvicted, _ := mayHaveEvicted(ctx, g.nodes.bucket) // the next call reports a failure
		mayBeKept = g.table.Schema.KeepsEvictedRows() && (g.sawAgedOut || hasEvicted)
		return g.warnOfEvictedRows(ctx, g.nodes.bucket)
	})
	switch rows = g.filter(rows); {
	case err != nil:
		return "", err
	case len(rows) == 0 && mayBeKept:
		return "", failure("give the row's key; nothing was written",
			"no row of %s has that value in the bucket, but nodes may keep an evicted one", w.table.Name)
	case len(rows) == 0:
		const hint = "check the values, all of which must match; nothing was written"
		return "", noSuchValue{failure(hint, "no row of %s has that value", w.table.Name)}
	case len(rows) > 1:
		return "", failure("give the key of one; nothing was written", "%s have that value, such as %s and %s",
			plural(len(rows), "row"), w.label(rows[0].Key), w.label(rows[1].Key))
	}
	w.hasValue = func(u *kv.Update) bool { return len(g.filter([]kv.Entry{{Update: *u}})) == 1 }
	return rows[0].Key, nil
}
