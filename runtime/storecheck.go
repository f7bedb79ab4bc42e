package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"

	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/store/layout"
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
	s := b.store
	missing, err := b.checkLabels()
	if err != nil {
		return err
	}
	m := migrate.Migration{Store: s, Tables: migrationTables(b.tables), Log: b.o.Logger, OnProgress: b.onProgress, BatchRows: b.refoldRows}
	scans, conflicts, err := m.Begin(ctx, missing)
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

// checkLabels compares the store's bucket and scope with the fold's. It returns the ops that record those which the store lacks.
func (b *Builder) checkLabels() (missing []store.Op, _ error) {
	path, scope := b.store.Info().Path, b.o.Scope.String()
	stored, err := layout.ReadLabels(b.store)
	switch {
	case err != nil:
		return nil, err
	case stored.Bucket == "":
		missing = append(missing, store.Op{Key: store.MetaKey(store.MetaBucket), Value: []byte(b.name)})
	case stored.Bucket != b.name:
		return nil, &BucketError{What: "store " + path, Has: stored.Bucket, Want: b.name, hint: hintStore}
	}
	switch {
	case stored.Scope == nil:
		missing = append(missing, store.Op{Key: store.MetaKey(store.MetaScope), Value: []byte(scope)})
	case string(stored.Scope) != scope:
		return nil, &ScopeError{Path: path, Stored: string(stored.Scope), Want: scope}
	}
	return missing, nil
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
