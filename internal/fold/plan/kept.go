package plan

import (
	"context"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// Kept gives a plan the rows that its bucket has evicted, and that a node keeps.
type Kept interface {
	// Exist reports whether the plan treats them like the bucket's rows. If not, Each only logs a warning.
	Exist() bool
	// Each calls visit with each kept row that a read of the bucket has missed.
	Each(ctx context.Context, read Read, visit func(*kv.Update)) error
	// Write stores ops through send. They may expect the revisions of kept rows.
	Write(ctx context.Context, ops []kv.BatchOp, send Send) (kv.Version, error)
}

// Send stores one operation, or an atomic batch.
type Send = func(ctx context.Context, ops []kv.BatchOp) (kv.Version, error)

// Read describes a finished read of a bucket.
type Read struct {
	Keys, Prefixes []string
	// Found is true for the keys that have a value or a delete marker.
	Found map[string]bool
	// Needs reports whether the plan may depend on a key under Prefixes.
	Needs func(key string) bool
}

// addKept adds the kept rows to those that were read from the bucket.
func (c *comparison) addKept(ctx context.Context, prefixes, keys []string) error {
	if c.kept == nil {
		return nil
	}
	if c.kept.Exist() {
		c.plan.kept = c.kept
	}

	read := Read{Keys: keys, Prefixes: prefixes, Found: c.found}
	read.Needs = func(key string) bool {
		_, isWanted := c.byKey[key]
		return isWanted || len(c.claims) > 0 || c.isPruned(key, c.tableOf(key))
	}
	return c.kept.Each(ctx, read, func(u *kv.Update) { c.note(u.Key, storedOf(u)) })
}

// fillKept replaces each result of readEach for which there is a kept row.
func (p *Plan) fillKept(ctx context.Context, keys []string, found []Stored) error {
	if p.kept == nil {
		return nil
	}

	var read Read
	index := map[string]int{}
	for i, key := range keys {
		if bucket.LeavesRow(found[i].Op) {
			read.Keys = append(read.Keys, key)
			index[key] = i
		}
	}
	if len(read.Keys) == 0 {
		return nil
	}
	return p.kept.Each(ctx, read, func(u *kv.Update) { found[index[u.Key]] = storedOf(u) })
}

// store passes ops to send, with other conditions for those of kept rows.
func (p *Plan) store(ctx context.Context, ops []kv.BatchOp, send Send) (kv.Version, error) {
	if p.kept == nil {
		return send(ctx, ops)
	}
	return p.kept.Write(ctx, ops, send)
}
