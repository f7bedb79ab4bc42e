package permit

import (
	"context"
	"fmt"
	"path/filepath"
	"reflect"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/ahead"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// lastCopyGuard keeps a node from obeying a permit that may undo changes which the operator was not shown. It lists
// the bucket only after a write, and at a rate that does not grow with the fleet.
type lastCopyGuard struct {
	err    error // of the last listing
	permit Permit
	last   uint64 // the log's last revision at that listing, or 0 if it has failed
	next   time.Time
}

// check returns a *lastCopyError if the node must not obey p yet.
func (g *lastCopyGuard) check(ctx context.Context, c base.Config, f *runtime.Fold, p Permit, log kv.LogInfo) error {
	if p.Checked == "" {
		return nil
	}
	hasNoNewWrite := g.last == log.Last && g.last > 0
	answerHolds := hasNoNewWrite || time.Now().Before(g.next)
	if g.err != nil && reflect.DeepEqual(g.permit, p) && answerHolds {
		return g.err
	}

	checked, err := kv.ParseScope(p.Checked)
	if err != nil {
		return fmt.Errorf("read the permit's scope: %w", err)
	}

	permit := ahead.Permit{Log: p.Log, Revision: p.Revision, Checked: checked}
	key, listed, err := ahead.Unchecked(ctx, core.Follower(f), permit)
	if key == "" && err == nil && p.LeavesOut(core.Follower(f).LogCreated()) {
		key, listed, err = ahead.MostlyLost(ctx, core.Follower(f))
	}
	*g = lastCopyGuard{permit: p, next: time.Now().Add(pace.Listings(core.Tasks(f).Fleet.Nodes(), listed))}
	if err != nil {
		g.err = fmt.Errorf("compare the store with the new bucket: %w", err)
	} else if key != "" {
		g.err = &lastCopyError{dir: c.Dir, key: key}
		g.last = log.Last
	}
	return g.err
}

// lastCopyError means that the fleet's permit would undo a row or a delete that the operator was not shown.
type lastCopyError struct{ dir, key string }

func (e *lastCopyError) Error() string {
	return fmt.Sprintf("the node ignores the fleet's permit, which was checked for another scope or bucket: "+
		"it differs from the bucket in keys such as %q, and may be newer or older", e.key)
}

// Hint returns advice for the operator.
func (e *lastCopyError) Hint() string {
	dir, err := filepath.Abs(e.dir)
	if err != nil {
		dir = e.dir
	}
	return fmt.Sprintf("start every node that still has a store, and try `fold recover %[1]s`; otherwise, "+
		"if this is the newest node of its scope, run `fold restore-bucket %[1]s --keep-later`, "+
		"after which it continues; on an older node, that brings back rows that were deleted since; "+
		"if a newer node was already written back, or the bucket is as you want it, "+
		"run `fold adopt-log %[1]s --force`, which replaces this node's rows with the bucket's", shell.Words(dir))
}
