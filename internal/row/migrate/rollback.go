package migrate

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/store"
)

// metaEarlier, followed by the full name of a table's message, holds the digests of the schemas that the store had before
// its present one. They are separated by spaces, and the newest is last.
const metaEarlier = "earlier."

// maxEarlier is the number of schema changes that can be rolled back at once.
const maxEarlier = 32

// unmarked returns a record without the line that schema.Again adds.
func unmarked(record string) string {
	for _, why := range []string{schema.AgainUnregistered, schema.AgainRefold} {
		record = strings.TrimSuffix(record, schema.Again("", why))
	}
	return record
}

func digest(record, fields string) string {
	sum := sha256.Sum256([]byte(unmarked(record) + fields))
	return hex.EncodeToString(sum[:12])
}

// records returns the ops that replace the table's stored schema with the program's.
func (p *tablePlan) records() []store.Op {
	now := p.now
	if p.refoldOnRollback {
		now = schema.Again(now, schema.AgainRefold)
	}
	ops := append(index.MarkChecked(p.table.Codec.Schema), p.record(now), p.fieldRecord())
	replaced := digest(p.stored, p.storedFields)
	if unmarked(p.stored) == "" || replaced == digest(p.now, p.fields) {
		return ops
	}
	earlier := slices.DeleteFunc(slices.Clone(p.earlier), func(d string) bool { return d == replaced })
	earlier = append(earlier, replaced)
	earlier = earlier[max(len(earlier)-maxEarlier, 0):]
	return append(ops, store.Op{Key: store.MetaKey(metaEarlier + p.message()), Value: []byte(strings.Join(earlier, " "))})
}

// allowRollback lowers a verdict of Breaking if the program's schema precedes the stored one. The opposite of a compatible
// change is often breaking, as for a new enum value or a retired index.
func (p *tablePlan) allowRollback(ctx context.Context, g store.Getter) error {
	earlier, err := store.Meta(g, metaEarlier+p.storedAs)
	if err != nil {
		return err
	}
	p.earlier = strings.Fields(string(earlier))
	now := digest(p.now, p.fields)
	p.returns = slices.Contains(p.earlier, now) || now == digest(p.stored, p.storedFields)
	if p.verdict.Class != schema.Breaking || slices.ContainsFunc(p.verdict.Changes, func(c schema.LineChange) bool { return c.Unknown }) {
		return nil
	}
	allowed := p.returns
	if !allowed {
		allowed, err = p.losesNothing(ctx, g)
	}
	if allowed {
		p.verdict.Class = schema.Refold
	}
	return err
}

// losesNothing is for a store that never had the program's schema, such as one that the later release created. A rollback looks
// like a mistake there. It reports whether the opposite change is compatible, and every row is read as before.
func (p *tablePlan) losesNothing(ctx context.Context, g store.Getter) (bool, error) {
	noneUsed := func(string) bool { return false } // p.verdict covers the names that stored values have
	if schema.ClassifyStored(p.now+p.fields, p.stored+p.storedFields, noneUsed).Class == schema.Breaking {
		return false, nil
	}
	misreads := slices.ContainsFunc(p.verdict.Changes, func(c schema.LineChange) bool {
		return c.Class == schema.Breaking && (strings.HasPrefix(c.Name, "field ") || strings.HasPrefix(c.Name, "value "))
	})
	valid := true
	err := p.table.Codec.EachStored(ctx, g, nil, func(key string, it store.Iterator) (bool, error) {
		rec, err := rowcodec.RecordAt(it)
		valid = !misreads && (rec.Rejected || !p.table.Owns(key) || p.table.ValidKey(key))
		return valid, err
	})
	return valid && err == nil, err
}
