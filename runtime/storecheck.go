package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"

	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// ScopeError reports a store that was written under another scope. Keys in only one of the two scopes would be wrong.
type ScopeError struct{ Path, Stored, Want string }

func (e *ScopeError) Error() string {
	return fmt.Sprintf("store %s was folded under scope %q, this fold has scope %q", e.Path, e.Stored, e.Want)
}

// Hint returns advice for the operator.
func (e *ScopeError) Hint() string { return "start an empty store directory for the new scope" }

// checkStore returns an error for a store of another bucket, another scope or an incompatible schema, and migrates any
// other.
func (b *Builder) checkStore(ctx context.Context, k *tableSink) error {
	s, batch := b.store, store.Batch{}
	err := checkMeta(s, &batch, store.MetaBucket, b.name, func(stored string) error {
		return &BucketError{What: "store " + s.Info().Path, Has: stored, Want: b.name, hint: hintStore}
	})
	if err != nil {
		return err
	}
	err = checkMeta(s, &batch, store.MetaScope, b.o.Scope.String(), func(stored string) error {
		return &ScopeError{Path: s.Info().Path, Stored: stored, Want: b.o.Scope.String()}
	})
	if err != nil {
		return err
	}
	m := migrate.Migration{Store: s, Tables: migrationTables(b.tables), Log: b.o.Logger, OnProgress: b.onProgress, BatchRows: b.refoldRows}
	scans, conflicts, err := m.Begin(ctx, batch.Ops)
	if err := cmp.Or(err, schemaErrors(conflicts)); err != nil {
		return err
	}
	for i, t := range b.tables {
		if err := k.recheck(ctx, t, scans[i]); err != nil {
			return err
		}
	}
	return b.recordSecrets(ctx)
}

// checkMeta compares a meta record with want, or adds it to the batch if the store has none.
func checkMeta(s store.Store, batch *store.Batch, name, want string, refuse func(stored string) error) error {
	stored, err := store.Meta(s, name)
	switch {
	case err != nil:
		return err
	case stored == nil:
		batch.Ops = append(batch.Ops, store.Op{Key: store.MetaKey(name), Value: []byte(want)})
	case string(stored) != want:
		return refuse(string(stored))
	}
	return nil
}

// fits compares the schemas in an artifact with the tables. A restore then checks each row that it takes over.
func (k *tableSink) fits(artifact store.Snapshot) (repair.Fit, error) {
	conflicts, dropped, err := migrate.Compare(context.Background(), artifact, migrationTables(k.tables))
	fit := repair.Fit{Refused: schemaErrors(conflicts)}
	if fit.Refused == nil && dropped != "" {
		fit.Refused = fmt.Errorf("its table %s drops the rows that age out, which this fold keeps", dropped)
	}
	return fit, err
}

func schemaErrors(conflicts []migrate.Conflict) error {
	var errs []error
	for _, c := range conflicts {
		errs = append(errs, &SchemaError{Table: c.Message, Stored: c.Stored, Now: c.Now, Diff: c.Verdict.String(), Verdict: c.Verdict})
	}
	return errors.Join(errs...)
}

func migrationTables(tables []*table) (all []migrate.Table) {
	for _, t := range tables {
		all = append(all, migrate.Table{Codec: t.Table, Owns: t.owns, ValidKey: t.ValidKey, OwnValidator: nameOfOwn(t.validator)})
	}
	return all
}

// nameOfOwn returns the name of a validator whose rules are Go code, and otherwise "".
func nameOfOwn(v Validator) string {
	name := fmt.Sprintf("%T", v)
	if v == nil || name == "*foldvalidate.Validator" { // that package imports this one
		return ""
	}
	if f := reflect.ValueOf(v); f.Kind() == reflect.Func {
		return runtime.FuncForPC(f.Pointer()).Name()
	}
	return name
}
