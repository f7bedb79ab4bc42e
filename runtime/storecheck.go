package runtime

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	goruntime "runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// ScopeError reports a store that was written under another scope. Keys in only one of the two scopes would be wrong.
// Use the store's scope, or an empty store.
type ScopeError struct{ Path, Stored, Want string }

func (e *ScopeError) Error() string {
	return fmt.Sprintf("store %s was filled under scope %q, but this node has scope %q", e.Path, e.Stored, e.Want)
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
	if b.adopted, err = adoptionReport(s); err != nil {
		return err
	}
	m.Adopted = b.adopted != nil
	scans, conflicts, err := m.Begin(ctx, missing)
	if err := cmp.Or(err, schemaErrors(conflicts)); err != nil {
		return err
	}
	lasting, started := k.followContext(ctx)
	defer started()
	for i, t := range b.tables {
		var offer migrate.OfferFunc
		if len(t.followers) > 0 {
			start := &followStart{b: b, k: k, t: t}
			offer = func(rows []migrate.Offered) ([][]byte, error) { return start.offer(lasting, rows) }
		}
		if err := k.recheck(ctx, t, scans[i], offer); err != nil {
			return err
		}
	}
	return b.recordSecrets(ctx)
}

// adoptionReport returns the report of the repair that has made the store from an artifact, until a start has ended.
func adoptionReport(g store.Getter) (*repair.Report, error) {
	text, err := layout.Adopted(g)
	if text == nil || err != nil {
		return nil, err
	}
	r := new(repair.Report)
	_ = json.Unmarshal(text, r) // it is only shown
	return r, nil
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
		fit.Refused = fmt.Errorf("its table %s has ON_AGE_OUT_DROP, but this node keeps evicted rows", dropped)
	}
	if err == nil && fit.Refused == nil && capability.Of(k.store).Adopt != nil {
		fit.Adoptable, err = k.mayAdopt(artifact)
	}
	return fit, err
}

// mayAdopt reports whether a start on an artifact's files ends with the rows that a restore would give.
func (k *tableSink) mayAdopt(artifact store.Snapshot) (bool, error) {
	erasing, err := layout.Erasing(artifact)
	if err != nil {
		return false, err
	}
	for _, t := range k.tables {
		if t.hooks.apply != nil || t.hooks.load != nil { // they get each row once, and may reject it
			return false, nil
		}
		if t.HasSecrets() && !slices.Contains(erasing, t.SecretFilter()) { // the files may have purged values
			return false, nil
		}
	}
	halts, err := migrate.MayHalt(context.Background(), artifact, migrationTables(k.tables))
	return !halts, err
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
	if known, ok := v.(interface{ HasOnlySchemaRules(any) bool }); v == nil || (ok && known.HasOnlySchemaRules(v)) {
		return ""
	}
	if f := reflect.ValueOf(v); f.Kind() == reflect.Func {
		return goruntime.FuncForPC(f.Pointer()).Name()
	}
	return fmt.Sprintf("%T", v)
}

// storeLabels records bucket and scope in the store of a WatchApplied: no node restores from an artifact without them.
// They go with the next commit, since a watcher may only name its bucket once a watch is open.
type storeLabels struct {
	store  store.Store
	scope  string
	bucket atomic.Pointer[string]

	commits      sync.Mutex // held during a commit or a checkpoint; guards the rest
	stored, next struct {
		bucket, scope string
		erasing       bool // the store has a fold's layout.ErasingMark, which WatchApplied would not keep true
	}
}

// load reads the store's labels. It returns a *ScopeError if the store lacks a part of scope.
func (s *storeLabels) load(w kv.Watcher, scope kv.Scope) error {
	labels, err := layout.ReadLabels(s.store)
	if err != nil {
		return err
	}
	s.scope, s.stored.bucket, s.stored.scope = scope.String(), labels.Bucket, string(labels.Scope)
	erasing, err := layout.Erasing(s.store)
	if err != nil {
		return err
	}
	s.stored.erasing = len(erasing) > 0
	name := labels.Bucket
	if named, ok := w.(capability.Named); ok && name == "" {
		name = named.Name()
	}
	s.bucket.Store(&name)
	if labels.Scope == nil {
		return nil
	}
	has, err := kv.ParseScope(s.stored.scope)
	if err != nil {
		return fmt.Errorf("%w: %w", store.ErrCorrupt, err)
	}
	if !has.Covers(scope) {
		return &ScopeError{Path: s.store.Info().Path, Stored: s.stored.scope, Want: s.scope}
	}
	return nil
}

func (s *storeLabels) opened(info kv.LogInfo) {
	if info.Bucket != "" {
		s.bucket.Store(&info.Bucket)
	}
}

// appendMissing appends the labels that differ from the store's. The caller holds commits.
func (s *storeLabels) appendMissing(ops []store.Op) []store.Op {
	s.next.bucket, s.next.scope = *s.bucket.Load(), s.scope
	if s.next.bucket != s.stored.bucket {
		ops = append(ops, store.Op{Key: store.MetaKey(store.MetaBucket), Value: []byte(s.next.bucket)})
	}
	if s.next.scope != s.stored.scope {
		ops = append(ops, store.Op{Key: store.MetaKey(store.MetaScope), Value: []byte(s.next.scope)})
	}
	if s.stored.erasing {
		ops = append(ops, layout.ErasingOp(nil))
	}
	return ops
}

// BeginCommit locks commits until EndCommit.
func (s *storeLabels) BeginCommit(_ []*follower.Batch, ops []store.Op) ([]store.Op, error) {
	s.commits.Lock()
	return s.appendMissing(ops), nil
}

func (s *storeLabels) EndCommit(err error) {
	if err == nil {
		s.stored = s.next
	}
	s.commits.Unlock()
}

// write commits the labels if no batch has. The caller holds commits.
func (s *storeLabels) write(ctx context.Context) error {
	b := store.Batch{Ops: s.appendMissing(nil)}
	if len(b.Ops) == 0 {
		return nil
	}
	if err := s.store.Apply(ctx, &b, s.store.Cursor()); err != nil {
		return fmt.Errorf("record bucket and scope: %w", err)
	}
	s.stored = s.next
	return nil
}
