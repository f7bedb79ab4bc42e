package fold

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/derive"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// deriveStored fills the residents of the tables that have derived values. It also brings back the rows that a function has
// rejected in an earlier run, if the program no longer has one.
func (b *Builder) deriveStored(ctx context.Context, k *tableSink) error {
	hadFailures, err := k.tablesWithFailures(ctx)
	if err != nil && !errors.Is(err, store.ErrCorrupt) { // what can be read of a damaged store is still served
		return err
	}
	for _, t := range b.tables {
		if len(t.derivations) == 0 && !hadFailures[t] {
			continue
		}
		load := k.recheckDerived
		if b.bucket == nil {
			load = k.deriveProjected
		}
		k.timers.Worker.Start(follower.CallHook)
		k.timers.Worker.SetTable(t.Name)
		err := load(ctx, t)
		k.timers.Worker.Stop()
		if err != nil {
			return fmt.Errorf("derive the values of table %s: %w", t.Name, err)
		}
		for i, d := range t.derivations {
			d.source.Store(&derivedSource{table: t, position: i})
		}
	}
	return nil
}

// tablesWithFailures returns the tables of which a function has rejected or withheld a stored value.
func (k *tableSink) tablesWithFailures(ctx context.Context) (map[*table]bool, error) {
	tables := map[*table]bool{}
	if err := layout.SweepWithheld(ctx, k.store, func(key string) { tables[k.table(key)] = true }); err != nil {
		return nil, err
	}
	return tables, store.EachValue(ctx, k.store, layout.RejectionPrefix(""), func(key, value []byte) error {
		if isDerivedRejection(value) {
			tables[k.table(store.NATSKey(key))] = true
		}
		return nil
	})
}

func isDerivedRejection(stored []byte) bool {
	rej, err := parseRejection(stored)
	return err == nil && rej.ofDerivedValue()
}

// untilDerived returns the rejection of a put that a migration has found valid, or nil if the table has no derived values.
// The last good row then stays until deriveStored has tried the put.
func (t *table) untilDerived(u *kv.Update) *Rejection {
	if len(t.derivations) == 0 {
		return nil
	}
	return t.derivedRejection(u.Key, u.Version.Seq(), errors.New("not computed since the schema changed"))
}

// keyedRow is a row on its way into the residents.
type keyedRow struct {
	key anyKey
	row *derivedRow
}

// recheckDerived is deriveStored for one table of a bucket.
func (k *tableSink) recheckDerived(ctx context.Context, t *table) error {
	t.rechecked = true
	r := derive.Recheck{
		Store: k.store, Codec: t.Table, ByFunction: isDerivedRejection,
		Owns: func(key string) bool { return t.owns(key) && t.ValidKey(key) },
		Try: func(u *kv.Update, served bool) (derive.Result, error) {
			defer k.timers.Worker.Restart()
			result, err := t.tryStored(u, served)
			if result.Rejection != nil && isDerivedRejection(result.Rejection) {
				t.failedAtStart.Store(true)
			}
			return result, err
		},
		Serve: func(row any) {
			if len(t.derivations) > 0 {
				t.setResident(row.(keyedRow).key, row.(keyedRow).row)
			}
		},
		Rejected: func(stored []byte) {
			rej, _ := parseRejection(stored) // tryStored has encoded it
			k.reportRejection(t, rej)
		},
	}
	err := r.Run(ctx)
	if r.Withheld > 0 {
		k.log.Warn("fold: stored rows are not served, since their derived values fail", "table", t.Name, "rows", r.Withheld,
			"hint", "fold rows --rejected shows the errors; the next start tries the rows again")
	}
	if r.Recovered > 0 {
		k.log.Info("fold: serving rows whose derived values failed in an earlier run", "table", t.Name, "rows", r.Recovered)
	}
	return err
}

// tryStored implements derive.Recheck.Try.
func (t *table) tryStored(u *kv.Update, served bool) (derive.Result, error) {
	key := t.newKey()
	m, rej, err := t.parseStored(u, key, served)
	if err != nil {
		return derive.Result{}, err
	}
	if rej == nil {
		row := t.derive(u.Key, u.Version.Seq(), m)
		if row.failure == nil {
			return derive.Result{Row: keyedRow{key, row}}, nil
		}
		rej = row.failure
	}
	stored, err := rej.AppendBinary(nil)
	return derive.Result{Rejection: stored}, err
}

// parseStored decodes a stored put. It checks one that is not served, which may be from another schema.
func (t *table) parseStored(u *kv.Update, key anyKey, served bool) (proto.Message, *Rejection, error) {
	if !served {
		m, rej := t.parse(u, key)
		return m, rej, nil
	}
	if err := t.parseKey(u.Key, key); err != nil {
		return nil, nil, err
	}
	m, err := t.decode(u.Value, u.ContentType, key, nil)
	return m, nil, err
}

// derives reports whether the table's functions succeed on a valid put.
func (t *table) derives(u *kv.Update) bool {
	if len(t.derivations) == 0 {
		return true
	}
	result, _ := t.tryStored(u, false)
	return result.Row != nil
}
