package heal

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/task"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/shell"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// lastCopyGuard keeps a node from obeying a permit while nobody has written its rows back. It lists the bucket only
// after a write, and at a rate that does not grow with the fleet.
type lastCopyGuard struct {
	err    error // of the last listing
	permit Permit
	last   uint64 // the log's last revision at that listing, or 0 if it has failed
	next   time.Time
}

// check returns a *lastCopyError if the node must not obey p yet.
func (g *lastCopyGuard) check(ctx context.Context, c Config, f *runtime.Fold, p Permit, log kv.LogInfo) error {
	if p.Checked == "" {
		return nil
	}
	hasNoNewWrite := g.last == log.Last && g.last > 0
	answerHolds := hasNoNewWrite || time.Now().Before(g.next)
	if g.err != nil && g.permit == p && answerHolds {
		return g.err
	}

	checked, err := kv.ParseScope(p.Checked)
	if err != nil {
		return fmt.Errorf("read the permit's scope: %w", err)
	}

	key, listed, err := follower.Of(f).MissingRow(ctx, checked, p.Revision)
	*g = lastCopyGuard{permit: p, next: time.Now().Add(pace.Listings(task.Of(f).Fleet.Nodes(), listed))}
	if err != nil {
		g.err = fmt.Errorf("compare the store with the new bucket: %w", err)
	} else if key != "" {
		g.err = &lastCopyError{dir: c.Dir, key: key}
		g.last = log.Last
	}
	return g.err
}

// lastCopyError means that the fleet's permit would remove rows that nobody has written back.
type lastCopyError struct{ dir, key string }

func (e *lastCopyError) Error() string {
	return fmt.Sprintf("the node ignores the fleet's permit, since nobody has written back its rows, such as %q", e.key)
}

// Hint returns advice for the operator.
func (e *lastCopyError) Hint() string {
	dir, err := filepath.Abs(e.dir)
	if err != nil {
		dir = e.dir
	}
	return fmt.Sprintf("to keep the rows, run `fold restore-bucket %[1]s --keep-later`, "+
		"after which the node continues; to drop them, as after a restore from a newer node of its scope, "+
		"run `fold adopt-log %[1]s --force`", shell.Words(dir))
}
