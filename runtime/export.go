package fold

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/artifact"
)

// Export writes the fold as an artifact to dir, which must be absent or an empty folder, in a folder that exists: best
// one on the store's file system, where Pebble's files are linked and not copied. The artifact appears whole or not at all,
// and is exactly consistent with its manifest's cursor.
//
// Updates that were received are committed first. If that takes longer than Options.StuckAfter, or the fold has stopped,
// Export writes what is committed. A hook or callback that calls Export holds up that commit, so use another goroutine.
// Commits, a first Count and a Watch WithOld wait while the store writes its files, but not while those are hashed.
func (f *Fold) Export(ctx context.Context, dir string) (artifact.Manifest, error) {
	return f.loop.export(ctx, dir, func(p *artifact.Pending) error {
		f.sink.commits.Lock()
		defer f.sink.commits.Unlock()
		return p.Checkpoint(ctx, f.store)
	})
}

func (l *loop) export(ctx context.Context, dir string, checkpoint func(*artifact.Pending) error) (m artifact.Manifest, err error) {
	p, err := artifact.Begin(dir, artifact.ExportOptions{})
	if err != nil {
		return m, err
	}
	l.drain(ctx)
	if err = checkpoint(p); err == nil {
		m, err = p.Finish(ctx)
	}
	return m, errors.Join(err, p.Abort())
}

// drain waits until what was received is committed, or ctx or the loop ends, for at most StuckAfter.
func (l *loop) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.timers.worker.limit)
	defer cancel()
	stop := context.AfterFunc(l.ctx, cancel)
	defer stop()
	last := l.lastSeg.Load()
	select {
	case l.inbox <- event{in: machine.Drain{}}:
		_ = l.flushed.wait(ctx, last) // an export of an earlier commit is consistent too
	case <-ctx.Done():
	}
}

// Exporter exports the store of a running WatchApplied; see WatchConfig.Exporter. The zero value is ready to use. It serves
// one WatchApplied at a time and is safe for concurrent use.
type Exporter struct {
	started progress // 1 from the first attach on

	mu     sync.Mutex // held during a checkpoint, so that WatchApplied does not return while the store is in use
	loop   *loop
	labels *storeLabels
}

// Export is like Fold.Export. It waits for WatchApplied to start, and fails with ErrStopped once that has returned:
// artifact.Export exports the store then.
func (e *Exporter) Export(ctx context.Context, dir string) (artifact.Manifest, error) {
	if e.started.wait(ctx, 1) != nil {
		return artifact.Manifest{}, fmt.Errorf("export to %s: %w: %w", dir, ErrNotStarted, ctx.Err())
	}
	e.mu.Lock()
	l, labels := e.loop, e.labels
	e.mu.Unlock()
	stopped := fmt.Errorf("export to %s: %w", dir, ErrStopped)
	if l == nil {
		return artifact.Manifest{}, stopped
	}
	return l.export(ctx, dir, func(p *artifact.Pending) error {
		labels.commits.Lock()
		defer labels.commits.Unlock()
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.loop != l {
			return stopped
		}
		if err := labels.write(ctx); err != nil {
			return fmt.Errorf("export to %s: %w", dir, err)
		}
		return p.Checkpoint(ctx, labels.store)
	})
}

func (e *Exporter) attach(l *loop, labels *storeLabels) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.loop != nil {
		return errors.New("watch applied: the Exporter is in use by another WatchApplied")
	}
	e.loop, e.labels = l, labels
	e.started.set(1)
	return nil
}

func (e *Exporter) detach() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.loop, e.labels = nil, nil
}
