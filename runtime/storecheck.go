package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/fold/migrate"
	"github.com/typedfold/fold/internal/fold/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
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
func (b *Builder) checkStore(ctx context.Context) error {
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
	conflicts, err := m.Run(ctx, batch.Ops)
	if err := cmp.Or(err, schemaErrors(conflicts)); err != nil {
		return err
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
		c := &storedChecker{t: t, key: t.newKey()}
		all = append(all, migrate.Table{Codec: t.Table, Owns: t.owns, Serves: c.serves, Recheck: c.recheck, RejectPatterns: c.rejectPatterns, ValidKey: t.ValidKey})
	}
	return all
}

// storedChecker checks a table's stored values for a migration.
type storedChecker struct {
	t       *table
	key     anyKey
	scratch rowcodec.Scratch
}

func (c *storedChecker) accepts(u *kv.Update) bool { return c.t.check(u, c.key, &c.scratch) == nil }

// serves implements migrate.Table.Serves. Neither an upgrade nor a new index removes a row for an invalid pattern.
func (c *storedChecker) serves(u *kv.Update) bool {
	rej := c.t.check(u, c.key, &c.scratch)
	return rej == nil || rej.forPattern()
}

func (c *storedChecker) recheck(u *kv.Update, stored []byte, mayHalt bool) (_ []byte, err error) {
	rej := c.t.check(u, c.key, &c.scratch)
	if rej == nil && stored != nil { // no hook runs here, so a hook's rejection stays
		if rej, err = parseRejection(stored); err != nil {
			return nil, err
		}
		if rej.Code != Hook {
			rej = c.t.untilDerived(u)
		}
	}
	switch {
	case rej == nil:
		return nil, nil
	case rej.forPattern(): // earlier releases accepted it, and their stores must open
	case rej.ofDerivedValue(): // deriveStored decides, and never halts
	case mayHalt && c.t.Schema.OnReject == foldv1.OnReject_ON_REJECT_HALT:
		return nil, &HaltError{Rejection: rej, Stored: true}
	}
	return rej.AppendBinary(nil)
}
