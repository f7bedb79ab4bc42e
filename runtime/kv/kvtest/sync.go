package kvtest

import (
	"context"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
)

var (
	_ kv.Syncer    = (*Log)(nil)
	_ kv.Lookahead = (*watch)(nil)
)

// Head implements kv.Syncer. The faults of PointInfo apply, except that its answer is never stale.
func (l *Log) Head(ctx context.Context) (_ kv.LogInfo, wrote bool, err error) {
	if _, err := l.enter(ctx, PointInfo, "read the head"); err != nil {
		return kv.LogInfo{}, false, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	return l.info(), false, nil
}

// HasAfter implements kv.Lookahead.
func (w *watch) HasAfter(_ context.Context, rev uint64) (bool, error) {
	l := w.log
	l.mu.Lock()
	defer l.mu.Unlock()
	inScope := func(m *message) bool { return m.fate == alive && w.scope.Contains(m.update.Key) }
	return slices.ContainsFunc(l.msgs[min(rev, l.last()):], inScope), w.lost
}
