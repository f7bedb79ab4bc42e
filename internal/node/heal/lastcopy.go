package heal

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/shell"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// lastCopyGuard keeps a node from obeying a permit while nobody has written its rows back. It lists the bucket only
// after a write, and at a rate that does not grow with the fleet.
type lastCopyGuard struct {
	refusal *lastCopyError // nil unless the last listing gave one
	permit  Permit
	last    uint64 // the log's last revision at that listing
	next    time.Time
}

// check returns a *lastCopyError if the node must not obey p yet.
func (g *lastCopyGuard) check(ctx context.Context, c Config, f *runtime.Fold, p Permit, log kv.LogInfo) error {
	if p.Checked == "" {
		return nil
	}
	isUnchanged := g.last == log.Last || time.Now().Before(g.next)
	if g.refusal != nil && g.permit == p && isUnchanged {
		return g.refusal
	}

	checked, err := kv.ParseScope(p.Checked)
	if err != nil {
		return fmt.Errorf("read the permit's scope: %w", err)
	}
	following := follower.Of(f)
	key, listed, err := following.MissingRow(ctx, checked)
	if err != nil {
		return fmt.Errorf("compare the store with the new bucket: %w", err)
	}
	if key == "" {
		*g = lastCopyGuard{}
		return nil
	}

	*g = lastCopyGuard{
		refusal: &lastCopyError{dir: c.Dir, key: key}, permit: p, last: log.Last,
		next: time.Now().Add(pace.Listings(following.FleetSize(), listed)),
	}
	return g.refusal
}

// lastCopyError means that the fleet's permit would remove rows that nobody has written back.
type lastCopyError struct{ dir, key string }

func (e *lastCopyError) Error() string {
	return fmt.Sprintf("the node ignores the fleet's permit, since nobody has written back its rows such as %q", e.key)
}

// Hint returns advice for the operator.
func (e *lastCopyError) Hint() string {
	dir, err := filepath.Abs(e.dir)
	if err != nil {
		dir = e.dir
	}
	return fmt.Sprintf("to keep the rows, run `fold restore-bucket %[1]s --keep-later`, "+
		"after which the node continues; to remove them, run `fold adopt-log %[1]s --force`", shell.Words(dir))
}
