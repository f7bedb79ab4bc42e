package plan

import (
	"context"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// Kept gives a plan the rows that its bucket has evicted, and that a node keeps.
type Kept interface {
	gate.Keeper
	// Each calls visit with each kept row that a read of the bucket has missed.
	Each(ctx context.Context, read gate.Read, visit func(*kv.Update)) error
}

// addKept adds the kept rows to those that were read from the bucket.
func (c *comparison) addKept(ctx context.Context, prefixes, keys []string) error {
	if c.kept == nil {
		return nil
	}
	p := c.plan
	p.kept, p.evicted = c.kept, map[string]bool{}

	read := gate.Read{Keys: keys, Prefixes: prefixes, Found: c.found}
	read.Needs = func(key string) bool {
		_, isWanted := c.byKey[key]
		return isWanted || len(c.hasUnique) > 0 || c.isPruned(key, c.tableOf(key))
	}
	return c.kept.Each(ctx, read, func(u *kv.Update) {
		c.note(u.Key, storedOf(u))
		p.evicted[u.Key] = true
	})
}

// isEvicted reports whether only the nodes had the row of a key when it was read.
func (p *Plan) isEvicted(key string) bool { return p.evicted[key] }

// fillKept replaces each result of readEach for which there is a kept row.
func (p *Plan) fillKept(ctx context.Context, keys []string, found []Stored) error {
	var missing []string
	index := map[string]int{}
	for i, key := range keys {
		if bucket.LeavesRow(found[i].Op) {
			missing, index[key] = append(missing, key), i
		}
	}
	if p.kept == nil || len(missing) == 0 {
		return nil
	}
	return p.kept.Each(ctx, gate.ReadOfKeys(missing...), func(u *kv.Update) {
		found[index[u.Key]], p.evicted[u.Key] = storedOf(u), true
	})
}

// gate returns the gate that sends the plan's parts.
func (p *Plan) gate(fenced gate.Fenced) gate.Gate {
	return gate.Gate{Bucket: p.bucket, Keeper: p.kept, IsEvicted: p.isEvicted, Fenced: fenced}
}
