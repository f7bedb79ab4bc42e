package runtime

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/runtime/artifact"
)

// Export writes the fold as an artifact to dir, which must be absent or empty and whose parent must exist. On the
// store's file system Pebble's files are linked instead of copied. The artifact appears atomically, and is consistent
// with the cursor in its manifest.
//
// Updates that were received are committed first. If that takes longer than Options.StuckAfter, or the fold has stopped,
// Export writes what is committed. A hook or callback that calls Export holds up that commit, so use another goroutine.
// Commits, a first Count and a Watch WithOld wait while the store writes its files, but not while those are hashed.
//
// Export fails while Status.EmptySince is set.
func (f *Fold) Export(ctx context.Context, dir string) (artifact.Manifest, error) {
	if !f.follower.Status().EmptySince.IsZero() {
		why := &NotReadyError{Reason: NotReadyNotHydrated, Detail: "it started while NATS was down"}
		return artifact.Manifest{}, fmt.Errorf("export to %s: %w", dir, why)
	}
	m, err := export(ctx, f.follower, dir, func(p *artifact.Pending) error {
		f.sink.commits.Lock()
		defer f.sink.commits.Unlock()
		return p.Checkpoint(ctx, f.store)
	})
	f.noteDamage(err)
	return m, err
}

func export(ctx context.Context, f *follower.Follower, dir string, checkpoint func(*artifact.Pending) error) (m artifact.Manifest, err error) {
	p, err := artifact.Begin(dir, artifact.ExportOptions{})
	if err != nil {
		return m, err
	}
	f.Drain(ctx) // if it gives up, an export of an earlier commit is consistent too
	if err = checkpoint(p); err == nil {
		m, err = p.Finish(ctx)
	}
	return m, errors.Join(err, p.Abort())
}

// Exporter exports the store of a running WatchApplied; see WatchConfig.Exporter. The zero value is ready to use. It serves
// one WatchApplied at a time and is safe for concurrent use.
type Exporter struct {
	create, start sync.Once
	started       chan struct{} // closed by the first attach; use startedChan

	mu       sync.Mutex // held during a checkpoint, so that WatchApplied does not return while the store is in use
	follower *follower.Follower
	labels   *storeLabels
}

// Export is like Fold.Export. It waits for WatchApplied to start, and fails with ErrStopped once that has returned:
// artifact.Export exports the store then.
func (e *Exporter) Export(ctx context.Context, dir string) (artifact.Manifest, error) {
	if !e.waitStarted(ctx) {
		return artifact.Manifest{}, fmt.Errorf("export to %s: %w: %w", dir, ErrNotStarted, ctx.Err())
	}
	e.mu.Lock()
	f, labels := e.follower, e.labels
	e.mu.Unlock()
	stopped := fmt.Errorf("export to %s: %w", dir, ErrStopped)
	if f == nil {
		return artifact.Manifest{}, stopped
	}
	return export(ctx, f, dir, func(p *artifact.Pending) error {
		labels.commits.Lock()
		defer labels.commits.Unlock()
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.follower != f {
			return stopped
		}
		if err := labels.write(ctx); err != nil {
			return fmt.Errorf("export to %s: %w", dir, err)
		}
		return p.Checkpoint(ctx, labels.store)
	})
}

func (e *Exporter) startedChan() chan struct{} {
	e.create.Do(func() { e.started = make(chan struct{}) })
	return e.started
}

// waitStarted waits for the first attach or the end of ctx, and reports whether there has been an attach.
func (e *Exporter) waitStarted(ctx context.Context) bool {
	select {
	case <-e.startedChan():
	case <-ctx.Done():
	}
	select {
	case <-e.startedChan():
		return true
	default:
		return false
	}
}

func (e *Exporter) attach(f *follower.Follower, labels *storeLabels) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.follower != nil {
		return errors.New("watch applied: the Exporter is in use by another WatchApplied")
	}
	e.follower, e.labels = f, labels
	e.start.Do(func() { close(e.startedChan()) })
	return nil
}

func (e *Exporter) detach() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.follower, e.labels = nil, nil
}
