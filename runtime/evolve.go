package fold

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"
)

// metaFields, followed by the full name of a table's message, is the name of its schema.Table.FieldRecord.
const metaFields = "fields."

// evolution makes what a store says of its tables' schemas, and the judgement of its rows, that of the tables of this
// run, before anything is folded.
type evolution struct {
	store  store.Store
	tables []anyTable
	log    *slog.Logger
	told   func(RebuildProgress)
	rows   int // looked at in one batch
}

// tablePlan is what is to be done about one table.
type tablePlan struct {
	table  anyTable
	stored string // its record in the store; "" for none
	now    string
	// storedFields and fields are the field records; the former is "" if an older version wrote the store.
	storedFields, fields string
	verdict              schema.Verdict
	rows                 uint64 // stored values under its keys, counted where they are to be judged again
}

func (p *tablePlan) base() *tableBase { return p.table.base() }

func (p *tablePlan) message() string { return string(p.base().c.table.Message) }

// record is the op that notes the table's schema.
func (p *tablePlan) record(text string) store.Op {
	return store.Op{Key: store.MetaKey(store.MetaSchema + p.message()), Value: []byte(text)}
}

// fieldRecord returns the op that stores the table's fields.
func (p *tablePlan) fieldRecord() store.Op {
	return store.Op{Key: store.MetaKey(metaFields + p.message()), Value: []byte(p.fields)}
}

// planTable compares a table with the records that g has for a message.
func planTable(ctx context.Context, g store.Getter, t anyTable, message string) (*tablePlan, error) {
	stored, err := store.Meta(g, store.MetaSchema+message)
	if err != nil {
		return nil, err
	}
	fields, err := store.Meta(g, metaFields+message)
	if err != nil {
		return nil, err
	}
	table := t.base().c.table
	p := &tablePlan{table: t, stored: string(stored), now: table.Record(), storedFields: string(fields), fields: table.FieldRecord()}
	p.verdict = schema.ClassifyStored(p.stored+p.storedFields, p.now+p.fields, func(name string) (used bool) {
		if err == nil {
			used, err = storesText(ctx, g, table, []byte(`"`+name+`"`))
		}
		return used
	})
	return p, err
}

// storesText reports whether text occurs in a stored value of the table: a newest one, or a last accepted one.
func storesText(ctx context.Context, g store.Getter, t *schema.Table, text []byte) (found bool, err error) {
	err = eachStored(ctx, g, t, nil, func(_ []byte, _ string, at store.Iterator) (bool, error) {
		value, err := at.Value()
		found = bytes.Contains(value, text)
		return !found, err
	})
	if err != nil || found {
		return found, err
	}
	err = eachKey(g, store.AppendKey(nil, store.SpaceAccepted, t.Prefix()), func(_, value []byte) { found = found || bytes.Contains(value, text) })
	return found, err
}

func (p *tablePlan) refusal() *SchemaError {
	return &SchemaError{Table: p.message(), Stored: p.stored, Now: p.now, Diff: p.verdict.String(), Verdict: p.verdict}
}

// planTables compares the tables with the records of a store or an artifact, and returns a refusal for each that does not fit.
func planTables(ctx context.Context, g store.Getter, tables []anyTable) (plans []*tablePlan, refused []error, err error) {
	if refused, err = renamed(ctx, g, tables); err != nil {
		return nil, nil, err
	}
	for _, t := range tables {
		p, err := planTable(ctx, g, t, string(t.base().c.table.Message))
		if err != nil {
			return nil, nil, err
		}
		if p.verdict.Class == schema.Breaking {
			refused = append(refused, p.refusal())
		}
		plans = append(plans, p)
	}
	return plans, refused, nil
}

// plan judges every table's schema by the records in the store. A schema that does not fit is refused before anything is
// changed.
func (e *evolution) plan(ctx context.Context) ([]*tablePlan, error) {
	plans, refused, err := planTables(ctx, e.store, e.tables)
	if err != nil {
		return nil, err
	}
	if len(refused) > 0 {
		return nil, errors.Join(refused...)
	}
	for _, p := range plans {
		if p.verdict.Class != schema.Refold {
			continue
		}
		err := eachStored(ctx, e.store, p.base().c.table, nil, func([]byte, string, store.Iterator) (bool, error) { p.rows++; return true, nil })
		if err != nil {
			return nil, fmt.Errorf("count rows of table %s: %w", p.base().c.name, err)
		}
	}
	return plans, nil
}

// renamed finds the tables whose keys were those of another message: the store has its record, and it is not among the
// tables, which could not both be registered.
func renamed(ctx context.Context, g store.Getter, tables []anyTable) (refused []error, err error) {
	records := map[string]string{}
	prefix := store.MetaKey(store.MetaSchema)
	if err := eachKey(g, prefix, func(key, value []byte) { records[string(key[len(prefix):])] = string(value) }); err != nil {
		return nil, err
	}
	for _, t := range tables {
		delete(records, string(t.base().c.table.Message))
	}
	for _, message := range slices.Sorted(maps.Keys(records)) {
		for _, t := range tables {
			if _, overlap := schema.OverlapRecord(records[message], t.base().c.table); !overlap {
				continue
			}
			p, err := planTable(ctx, g, t, message)
			if err != nil {
				return nil, err
			}
			refused = append(refused, p.refusal())
		}
	}
	return refused, nil
}

// ops are the changes that need no look at rows: the records of tables that fit as they are, and a mark on those of
// tables that this run does not have, since it stores their rows unjudged.
func (e *evolution) ops(plans []*tablePlan) (ops []store.Op, err error) {
	have := map[string]bool{}
	for _, p := range plans {
		have[p.message()] = true
		if p.stored == p.now && p.storedFields == p.fields || p.rows > 0 {
			continue
		}
		ops = append(ops, p.record(p.now), p.fieldRecord())
		if p.stored != "" && p.stored != p.now {
			e.log.Info("fold: schema changed", "table", p.base().c.name, "class", p.verdict.Class.String())
		}
	}
	prefix := store.MetaKey(store.MetaSchema)
	err = eachKey(e.store, prefix, func(key, value []byte) {
		if have[string(bytes.TrimPrefix(key, prefix))] {
			return
		}
		if marked := schema.Again(string(value), schema.AgainUnregistered); marked != string(value) {
			ops = append(ops, store.Op{Key: bytes.Clone(key), Value: []byte(marked)})
		}
	})
	return ops, err
}

// refold judges again the rows of the tables that need it.
func (e *evolution) refold(ctx context.Context, plans []*tablePlan) error {
	for _, p := range plans {
		if p.rows == 0 {
			continue
		}
		r := refold{evolution: e, plan: p, part: p.table.newPart()}
		r.progress = RebuildProgress{Table: p.base().c.name, Total: p.rows}
		if err := r.run(ctx); err != nil {
			return fmt.Errorf("judge rows of table %s again: %w", p.base().c.name, err)
		}
	}
	return nil
}

// fits judges the schemas under which an artifact was folded by those of the tables. What a restore takes over of it is
// judged by the tables then, row by row.
func (k *tableSink) fits(artifact store.Snapshot) (fit repair.Fit, err error) {
	plans, refused, err := planTables(context.Background(), artifact, k.tables)
	if err != nil {
		return fit, err
	}
	for _, p := range plans {
		if p.verdict.AgedOut && artifact.Cursor().SeenEvicting {
			fit.Owes |= kv.OwesListing
		}
	}
	fit.Refused = errors.Join(refused...)
	return fit, nil
}

// eachStored calls f with each stored value under the table's keys: the store key, the NATS key, and the iterator at the
// value. It begins at a store key, or with nil at the first, and ends early when f is false or fails.
func eachStored(ctx context.Context, g store.Getter, t *schema.Table, from []byte, f func(key []byte, nats string, at store.Iterator) (bool, error)) error {
	lower := store.AppendKey(nil, store.SpaceData, t.Prefix())
	upper := store.PrefixEnd(lower)
	if t.Singleton() {
		upper = append(bytes.Clone(lower), 0)
	}
	it, err := g.Iter(store.IterOptions{Lower: maxKey(lower, from), Upper: upper})
	if err != nil {
		return err
	}
	for more := true; more && err == nil && it.Next(); {
		if err = ctx.Err(); err != nil {
			break
		}
		if key := store.NATSKey(it.Key()); t.Matches(key) {
			more, err = f(it.Key(), key, it)
		}
	}
	err = cmp.Or(err, it.Err())
	return cmp.Or(err, it.Close())
}

// eachKey calls f with each key of a prefix and its value, which are valid until it returns.
func eachKey(g store.Getter, prefix []byte, f func(key, value []byte)) error {
	it, err := g.Iter(store.IterOptions{Lower: prefix, Upper: store.PrefixEnd(prefix)})
	if err != nil {
		return err
	}
	for it.Next() {
		var value []byte
		if value, err = it.Value(); err != nil {
			break
		}
		f(it.Key(), value)
	}
	err = cmp.Or(err, it.Err())
	return cmp.Or(err, it.Close())
}
