// Package migrate brings a store in line with the running release, before any update is applied. It refuses breaking changes of
// the schemas, and records compatible ones. A [Scan] of each table then replaces the verdicts of earlier releases.
package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// metaFields, followed by the full name of a table's message, is the name of its schema.Table.FieldRecord.
const metaFields = "fields."

// Table is a registered table.
type Table struct {
	Codec *rowcodec.Table
	// Owns reports whether a key that matches the pattern belongs to this table, and not to another that it also matches.
	Owns func(key string) bool
	// OwnValidator names the table's validator if the descriptors don't tell its rules.
	OwnValidator string
	// ValidKey reports whether the table can read a key that matches its pattern.
	ValidKey func(key string) bool
}

// Conflict is a table whose schema is incompatible with the stored one.
type Conflict struct {
	Message     string
	Stored, Now string // the two schema records
	Verdict     schema.Verdict
}

// Migration migrates one store.
type Migration struct {
	Store      store.Store
	Tables     []Table
	Log        *slog.Logger
	OnProgress func(index.Progress) // may be nil
	BatchRows  int                  // rows checked per batch
	// Adopted is true if the store has just come from an artifact. Its rows are then judged like those of a new node.
	Adopted bool
}

// Begin commits ops with the schemas that need no refold, and returns the scan of each table. The caller must run them all.
// If it returns conflicts, it has changed nothing.
func (m *Migration) Begin(ctx context.Context, ops []store.Op) ([]*Scan, []Conflict, error) {
	plans, conflicts, err := planTables(ctx, m.Store, m.Tables)
	if err != nil || len(conflicts) > 0 {
		return nil, conflicts, err
	}
	if err := m.moveRecords(ctx, plans); err != nil {
		return nil, nil, err
	}
	scans, err := m.begin(ctx, ops, plans)
	return scans, nil, err
}

func (m *Migration) begin(ctx context.Context, ops []store.Op, plans []*tablePlan) (scans []*Scan, err error) {
	if cursor := m.Store.Cursor(); droppedTable(plans, cursor) != "" { // like a new fold, it lacks what has aged out
		pending, err := layout.PendingAudit(m.Store)
		if err != nil {
			return nil, err
		}
		ops = append(ops, store.Op{Key: store.MetaKey(store.MetaPendingAudit), Value: pending.Add(kv.AuditListing, cursor.Revision()).AppendBytes(nil)})
	}
	for _, p := range plans {
		if err := p.compareRules(m.Store); err != nil {
			return nil, err
		}
		p.rulesChanged = p.rulesChanged || p.lenient && m.Adopted
		rows, err := p.rowsToCheck(ctx, m.Store)
		name := p.table.Codec.Name
		scan := &Scan{m: m, plan: p, progress: index.Progress{Table: name, Total: rows}}
		scans = append(scans, scan)
		switch {
		case err != nil:
			return nil, fmt.Errorf("count rows of table %s: %w", name, err)
		case rows > 0 || p.unchecked && p.stored != "": // even without rows, a rollback may have left entries
			scan.refolds = true
		case p.stored != p.now || p.storedFields != p.fields:
			ops = append(ops, p.records()...)
			if p.verdict.Class == schema.Refold { // it has no rows
				ops, p.rulesChanged = append(ops, p.rulesRecord()), false
			}
			if p.stored != "" && p.stored != p.now {
				m.Log.Info("fold: schema changed", "table", name)
				m.Log.Debug("fold: class of the schema change", "table", name, "class", p.verdict.Class.String())
			}
		}
	}
	if ops, err = m.appendOwned(ops); err != nil {
		return nil, err
	}
	if ops, err = m.appendUnregistered(ctx, ops); err == nil && len(ops) > 0 {
		err = m.Store.Apply(ctx, &store.Batch{Ops: ops}, m.Store.Cursor())
	}
	if err != nil {
		return nil, err
	}
	if err := layout.SweepWithheld(ctx, m.Store); err != nil && !errors.Is(err, store.ErrCorrupt) { // damage is for the reads to report
		return nil, err
	}
	return scans, nil
}

// appendUnregistered appends the ops for stored tables that this fold does not have. It will store their values unchecked
// and uncounted, so their records are marked and their row counts removed.
func (m *Migration) appendUnregistered(ctx context.Context, ops []store.Op) ([]store.Op, error) {
	records, err := unregistered(ctx, m.Store, store.MetaSchema, m.Tables)
	if err != nil {
		return nil, err
	}
	for _, r := range records {
		if marked := schema.Again(unmarked(r.value), schema.AgainUnregistered); marked != r.value {
			ops = append(ops, store.Op{Key: store.MetaKey(store.MetaSchema + r.message), Value: []byte(marked)})
		}
	}
	counts, err := unregistered(ctx, m.Store, rowcodec.MetaCount, m.Tables)
	for _, r := range counts {
		ops = append(ops, store.Op{Key: store.MetaKey(rowcodec.MetaCount + r.message), Delete: true})
	}
	return ops, err
}

type metaRecord struct{ message, value string }

// unregistered returns the meta records of one kind whose message is not among the tables.
func unregistered(ctx context.Context, g store.Getter, kind string, tables []Table) (records []metaRecord, err error) {
	prefix := store.MetaKey(kind)
	err = store.EachValue(ctx, g, prefix, func(key, value []byte) error {
		message := string(key[len(prefix):])
		if !slices.ContainsFunc(tables, func(t Table) bool { return string(t.Codec.Schema.Message) == message }) {
			records = append(records, metaRecord{message, string(value)})
		}
		return nil
	})
	return records, err
}

// Compare compares the tables with the schemas in an artifact. dropped names a table that keeps the rows which age
// out, if the artifact may have dropped some of them.
func Compare(ctx context.Context, artifact store.Snapshot, tables []Table) (conflicts []Conflict, dropped string, err error) {
	plans, conflicts, err := planTables(ctx, artifact, tables)
	return conflicts, droppedTable(plans, artifact.Cursor()), err
}

// MayHalt reports whether an artifact may have a value that a table with ON_REJECT_HALT rejects.
func MayHalt(ctx context.Context, artifact store.Snapshot, tables []Table) (bool, error) {
	for _, t := range tables {
		s := t.Codec.Schema
		if s.OnReject != foldv1.OnReject_ON_REJECT_HALT {
			continue
		}
		rules, err := store.Meta(artifact, index.RulesMark(string(s.Message)))
		if err != nil || !bytes.Equal(rules, rulesOf(&t)) {
			return true, err
		}
		rejected := false
		rejections := store.WithPrefix(layout.RejectionPrefix(s.Prefix()))
		err = store.Each(ctx, artifact, rejections, func(store.Iterator) (bool, error) {
			rejected = true
			return false, nil
		})
		if rejected || err != nil {
			return true, err
		}
	}
	return false, nil
}

// droppedTable returns a table that keeps the rows which age out although the store has dropped such rows, or "".
func droppedTable(plans []*tablePlan, cursor kv.Cursor) string {
	for _, p := range plans {
		stopsDropping := func(c schema.LineChange) bool { return c.Name == "on_age_out" && c.Old == "DROP" }
		if cursor.SeenEvicting && slices.ContainsFunc(p.verdict.Changes, stopsDropping) {
			return p.table.Codec.Name
		}
	}
	return ""
}

// tablePlan is the comparison of one table with its stored schema.
type tablePlan struct {
	table    Table
	storedAs string // the name of its message in the store
	stored   string // its record in the store; "" for none
	now      string
	// storedFields and fields are the field records; the former is "" if an older version wrote the store.
	storedFields, fields string
	verdict              schema.Verdict
	earlier              []string // the digests in metaEarlier
	returns              bool     // the store has had the program's schema before
	unchecked            bool     // accepted rows may have invalid patterns
	rules                []byte   // the result of rulesOf
	rulesChanged         bool     // accepted rows may not pass those
	storedRules          []byte
	// lenient is true if an accepted row passes the rules only with Trial.AnySpelling.
	lenient bool
	// refoldOnRollback marks the record for earlier versions of fold, which try rejected values again only in a refold.
	refoldOnRollback bool
}

// lenientSuffix ends the record of the rules if tablePlan.lenient is true.
const lenientSuffix = " lenient"

// compareRules finds out whether other rules than the table's have accepted rows in g.
func (p *tablePlan) compareRules(g store.Getter) (err error) {
	p.unchecked, err = index.Unchecked(g, p.table.Codec.Schema)
	p.rules = rulesOf(&p.table)
	stored, lenient := bytes.CutSuffix(p.storedRules, []byte(lenientSuffix))
	p.rulesChanged, p.lenient = !bytes.Equal(stored, p.rules), lenient
	return err
}

// rulesRecord returns the op that records that all accepted rows pass the table's rules.
func (p *tablePlan) rulesRecord() store.Op {
	op := store.Op{Key: store.MetaKey(index.RulesMark(p.message())), Value: p.rules}
	if p.lenient {
		op.Value = slices.Concat(p.rules, []byte(lenientSuffix))
	}
	return op
}

func (p *tablePlan) message() string { return string(p.table.Codec.Schema.Message) }

// record returns the op that stores the table's schema record.
func (p *tablePlan) record(text string) store.Op {
	return store.Op{Key: store.MetaKey(store.MetaSchema + p.message()), Value: []byte(text)}
}

// fieldRecord returns the op that stores the table's fields.
func (p *tablePlan) fieldRecord() store.Op {
	return store.Op{Key: store.MetaKey(metaFields + p.message()), Value: []byte(p.fields)}
}

// planTable compares a table with the records that g has for a message.
func planTable(ctx context.Context, g store.Getter, t Table, message string) (*tablePlan, error) {
	stored, err := store.Meta(g, store.MetaSchema+message)
	if err != nil {
		return nil, err
	}
	fields, err := store.Meta(g, metaFields+message)
	if err != nil {
		return nil, err
	}
	table := t.Codec.Schema
	p := &tablePlan{table: t, stored: string(stored), now: table.Record(), storedFields: string(fields), fields: table.FieldRecord()}
	p.storedAs = message
	if p.storedRules, err = store.Meta(g, index.RulesMark(message)); err != nil {
		return nil, err
	}
	if p.storedRules != nil { // so the last scan has ended
		p.stored, p.refoldOnRollback = strings.CutSuffix(p.stored, schema.Again("", schema.AgainRefold))
	}
	p.verdict = schema.ClassifyStored(p.stored+p.storedFields, p.now+p.fields, func(name string) (used bool) {
		if err == nil {
			used, err = storesText(ctx, g, t.Codec, []byte(`"`+name+`"`))
		}
		return used
	})
	return p, err
}

// storesText reports whether text occurs in a stored value of the table: a newest one, or a last accepted one.
func storesText(ctx context.Context, g store.Getter, c *rowcodec.Table, text []byte) (found bool, err error) {
	search := func(it store.Iterator) (bool, error) {
		value, err := it.Value()
		found = bytes.Contains(value, text)
		return !found, err
	}
	err = c.EachStored(ctx, g, nil, func(_ string, it store.Iterator) (bool, error) { return search(it) })
	if err == nil && !found {
		err = store.Each(ctx, g, store.WithPrefix(layout.AcceptedPrefix(c.Schema.Prefix())), search)
	}
	return found, err
}

// rowsToCheck returns about how many stored values the schema change requires to be checked again.
func (p *tablePlan) rowsToCheck(ctx context.Context, s store.Store) (uint64, error) {
	if p.verdict.Class != schema.Refold && !p.unchecked {
		return 0, nil
	}
	return p.countRows(ctx, s)
}

func (p *tablePlan) countRows(ctx context.Context, s store.Store) (uint64, error) {
	c := p.table.Codec
	return progress.Count(ctx, s, capability.Of(s).Usage, c.Bounds(c.Schema.Prefix()), func(stored []byte) bool {
		key := store.NATSKey(stored)
		return c.Schema.Matches(key) && p.table.Owns(key)
	})
}

func (p *tablePlan) conflict() Conflict {
	return Conflict{Message: p.message(), Stored: p.stored, Now: p.now, Verdict: p.verdict}
}

// planTables compares the tables with the records of a store or an artifact.
func planTables(ctx context.Context, g store.Getter, tables []Table) (plans []*tablePlan, conflicts []Conflict, err error) {
	former, conflicts, err := predecessors(ctx, g, tables)
	if err != nil {
		return nil, nil, err
	}
	for _, t := range tables {
		message := string(t.Codec.Schema.Message)
		p, err := planTable(ctx, g, t, cmp.Or(former[message], message))
		if err != nil {
			return nil, nil, err
		}
		if err := p.allowRollback(ctx, g); err != nil {
			return nil, nil, err
		}
		if p.verdict.Class == schema.Breaking {
			conflicts = append(conflicts, p.conflict())
		}
		plans = append(plans, p)
	}
	return plans, conflicts, nil
}

// MetaOwned, followed by the full name of a table's message, holds the name of its owner field. It is for commands that have a
// store and no schema. It is not a line of the schema record, because older versions refuse lines that they don't know.
const MetaOwned = "owned."

// appendOwned appends the ops that bring the MetaOwned records of the tables up to date.
func (m *Migration) appendOwned(ops []store.Op) ([]store.Op, error) {
	for _, t := range m.Tables {
		name, field := MetaOwned+string(t.Codec.Schema.Message), ""
		if owner := t.Codec.Schema.Owner; owner != nil {
			field = string(owner.Name())
		}
		stored, err := store.Meta(m.Store, name)
		if err != nil {
			return nil, err
		}
		if string(stored) != field {
			ops = append(ops, store.Op{Key: store.MetaKey(name), Value: []byte(field), Delete: field == ""})
		}
	}
	return ops, nil
}
