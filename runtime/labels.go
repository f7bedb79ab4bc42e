package fold

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/capability"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// storeLabels records bucket and scope in the store of a WatchApplied: no node restores from an artifact without them.
// They go with the next commit, since a watcher may only name its bucket once a watch is open.
type storeLabels struct {
	store  store.Store
	scope  string
	bucket atomic.Pointer[string]

	commits      sync.Mutex // held during a commit or a checkpoint; guards the rest
	stored, next struct{ bucket, scope string }
}

// load reads the store's labels. It returns a *ScopeError if the store lacks a part of scope.
func (s *storeLabels) load(w kv.Watcher, scope kv.Scope) error {
	labels, err := layout.ReadLabels(s.store)
	if err != nil {
		return err
	}
	s.scope, s.stored.bucket, s.stored.scope = scope.String(), labels.Bucket, string(labels.Scope)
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
