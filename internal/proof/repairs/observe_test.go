package repairs

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// wantRefused checks that a node stops with a typed refusal and a hint, and still serves its rows.
func wantRefused(t *testing.T, tb *rig.Tables, plan string, reason error, was runtime.Digest) {
	t.Helper()
	rig.WaitEnded(t, tb)
	var refused *runtime.RefusedError
	err := tb.Fold.Err()
	if !errors.Is(err, runtime.ErrRepairRefused) || !errors.Is(err, reason) || !errors.As(err, &refused) {
		t.Fatalf("stopped with %v", err)
	}
	if refused.Plan.String() != plan || refused.Hint() == "" || refused.Bucket != "test" {
		t.Errorf("refused with plan %v and hint %q: %v", refused.Plan, refused.Hint(), err)
	}
	if rig.DigestOf(t, tb) != was {
		t.Error("the fold was changed")
	}
}

// stall holds a store's applies back.
type stall struct {
	*rig.FaultStore
	once sync.Once
	open chan struct{}
}

func newStall(t *testing.T, s store.Store) *stall {
	st := &stall{FaultStore: &rig.FaultStore{Store: s}, open: make(chan struct{})}
	t.Cleanup(st.release)
	return st
}

// hold makes each further apply wait until the release.
func (s *stall) hold() {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.BeforeApply = func(int, *store.Batch, kv.Cursor) error {
		<-s.open
		return nil
	}
}

func (s *stall) release() { s.once.Do(func() { close(s.open) }) }

// reports gathers why a node's repairs began.
type reports struct {
	mu      sync.Mutex
	reasons []error
}

func newReports() *reports { return &reports{} }

func (r *reports) events() runtime.Events {
	return runtime.Events{
		RepairStarted: func(err error) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.reasons = append(r.reasons, err)
		},
	}
}

func (r *reports) started() []error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]error{}, r.reasons...)
}

// awaitPendingAudit waits until a running node's Status names these reasons, or none.
func awaitPendingAudit(t *testing.T, tb *rig.Tables, want string) runtime.Status {
	t.Helper()
	return awaitStatus(t, tb, fmt.Sprintf("the pending audit %q", want), func(st runtime.Status) bool { return st.Owed == want })
}

// awaitStatus returns the node's first Status that is ok. It fails at once if the node stops.
func awaitStatus(t *testing.T, tb *rig.Tables, what string, ok func(runtime.Status) bool) (st runtime.Status) {
	t.Helper()
	testkit.Retry(t, func() error {
		stopped := tb.Fold.Err()
		if st = tb.Fold.Status(); ok(st) {
			return nil
		}
		if stopped != nil {
			t.Fatalf("stopped with %v while waiting for %s", stopped, what)
		}
		return fmt.Errorf("waiting for %s: %+v", what, st)
	})
	return st
}
