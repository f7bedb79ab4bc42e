package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
)

const (
	// The pause after a failed call of Render's function doubles from the first of these to the second.
	firstRenderPause, longestRenderPause = time.Second, 30 * time.Second
	// A change cuts that pause short, but not below this. A function that fails at once must not spin on a busy table.
	leastRenderPause = 500 * time.Millisecond
	// renderStuckAfter is how long a call may run, or be held back, before the node reports that.
	renderStuckAfter = 30 * time.Second
)

// Render calls render with a snapshot at once, and again whenever one of the tables has changed. Without tables, each
// table of the fold counts. The snapshot is closed when the call returns.
//
// It is DB.Render of the module's root package, for a projection or for the tables of Also. See there for the rules.
func (f *Fold) Render(ctx context.Context, render func(context.Context, *Snapshot) error, tables ...AnyDesc) error {
	r := &renderer{fold: f, render: render, changed: make(chan struct{}, 1), asked: make(chan struct{}, 1)}
	err := cmp.Or(r.choose(tables), f.leaveHook(ctx))
	if err == nil {
		err = r.run(ctx)
	}
	return cmp.Or(ctx.Err(), fmt.Errorf("render: %w", err))
}

type renderRevisionKey struct{}

// RenderRevision returns the revision of the snapshot that a function of Render was called with, given the context of
// that call. It returns 0 for any other context.
func RenderRevision(ctx context.Context) uint64 {
	revision, _ := ctx.Value(renderRevisionKey{}).(uint64)
	return revision
}

// renderer is one call of Render.
type renderer struct {
	fold    *Fold
	render  func(context.Context, *Snapshot) error
	tables  []*table
	changed chan struct{} // has a value if a commit may be newer than the last snapshot
	asked   chan struct{} // has a value if a wait needs a retry
	held    follower.RenderHold
	warned  throttle

	// The mutex of renderers guards these.
	calls   settle.RenderCalls
	failure error              // of the last call
	endedAt time.Time          // of the last call
	waits   *settle.FleetWaits // of the last call, or nil
}

// choose checks the arguments of Render, and sets r.tables.
func (r *renderer) choose(descs []AnyDesc) error {
	if r.render == nil {
		return errors.New("the function is nil")
	}
	all := r.fold.sink.tables
	if len(descs) == 0 {
		r.tables = all
	}
	for _, d := range descs {
		if d == nil || d.untyped() == nil {
			return errors.New("a table is nil")
		}
		i := slices.IndexFunc(all, func(t *table) bool { return t.desc == d.untyped() })
		if i < 0 {
			name := d.untyped().types.value.ProtoReflect().Descriptor().FullName()
			return fmt.Errorf("table %s is not among those of %q", name, r.fold.bucket)
		}
		r.tables = append(r.tables, all[i])
	}
	return nil
}

// run returns why it has ended.
func (r *renderer) run(ctx context.Context) error {
	f := r.fold
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Close ends the call and waits for it, since the store can't close under its snapshot.
	var closing atomic.Bool
	endForClose := func(cause error) {
		closing.Store(true)
		cancel(cause)
	}
	work := &leader{cancel: endForClose, returned: make(chan struct{}), giveUp: func() {}}
	f.leaders.add(work)
	defer f.leaders.remove(work)
	f.sink.renderers.add(ctx, r) // before the first snapshot, so that no commit falls between the two
	defer func() {
		// The node answers waits until Close has ended, and must not confirm a change that the function never got.
		if !closing.Load() {
			f.sink.renderers.remove(r)
		}
	}()
	report := core.Tasks(f).Failures.Reporter(failure.Render)
	defer report.Close()

	r.held.Replaces = f.sink.renderers.ranBefore
	var failures settle.RenderFailures
	for ctx.Err() == nil {
		snap, err := r.snapshot(ctx)
		if errors.Is(err, follower.ErrStopped) {
			return context.Cause(f.running)
		} else if err == nil {
			err = r.call(ctx, snap)
		}
		if ctx.Err() != nil {
			break
		}
		report.Report(err)
		var retry <-chan time.Time
		if err == nil {
			failures, r.held.Replaces = settle.RenderFailures{}, true
		} else {
			pause := backoff.Shorten(backoff.Double(firstRenderPause, failures.Count, longestRenderPause))
			if errors.As(err, new(renderTimeout)) {
				failures = failures.TimedOut()
			} else {
				failures = failures.Failed(time.Now())
			}
			retry = time.After(failures.LimitPause(pause, time.Now()))
		}
		f.sink.renderers.update(func() {
			r.failure, r.endedAt = err, time.Now()
			if err == nil || failures.Lasting {
				r.calls = r.calls.End(err == nil)
			}
			select {
			case <-r.asked: // this call is the answer
			default:
			}
		})
		if err != nil {
			_ = backoff.Sleep(ctx, leastRenderPause) // the select checks ctx
		}
		select {
		case <-r.changed:
			failures = failures.Changed()
		case <-retry:
			if len(r.changed) > 0 {
				failures = failures.Changed()
			}
		case <-r.asked:
		case <-ctx.Done():
		case <-f.running.Done():
			if len(r.changed) == 0 { // otherwise the last commit still gets its call
				return context.Cause(f.running)
			}
		}
	}
	return context.Cause(ctx)
}

// snapshot waits until the tables are consistent, and returns a snapshot of them.
func (r *renderer) snapshot(ctx context.Context) (*Snapshot, error) {
	f, all := r.fold, &r.fold.sink.renderers
	defer r.reportIfStuck(failure.ErrRenderHeld)()
	for {
		still, err := f.follower.AwaitConsistent(ctx, &r.held)
		if err != nil {
			return nil, err
		}
		all.update(func() {
			r.calls, r.waits = r.calls.Begin(), &settle.FleetWaits{}
			select {
			case <-r.changed: // the snapshot has that commit
			default:
			}
		})
		snap, err := f.Snapshot()
		if still == nil && r.warned.allow() {
			f.sink.log.Warn("fold: the node has not caught up, so Render may get a part of a change")
		}
		if err != nil || still == nil || still() {
			return snap, err
		}
		_ = snap.Close()
	}
}

// reportIfStuck reports err as a failure from renderStuckAfter on, until end is called.
func (r *renderer) reportIfStuck(err error) (end func()) {
	report := core.Tasks(r.fold).Failures.Reporter(failure.Render)
	timer := time.AfterFunc(renderStuckAfter, func() {
		report.Report(fmt.Errorf("%w for over %v", err, renderStuckAfter))
	})
	return func() {
		if !timer.Stop() {
			report.Close()
		}
	}
}

// renderTimeout is the failure of a call that has run out of time.
type renderTimeout struct{ error }

// call calls the function, and closes the snapshot. The text of a failure lacks the secrets of the rows.
func (r *renderer) call(ctx context.Context, snap *Snapshot) (err error) {
	defer r.reportIfStuck(failure.ErrRenderRuns)()
	defer func() { _ = snap.Close() }()
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
		if err == nil {
			return
		}
		timedOut := errors.Is(err, context.DeadlineExceeded)
		for _, t := range r.fold.sink.tables {
			err = t.scrubLoad(ctx, snap.s, err)
		}
		err = errors.New(err.Error()) // so that a timeout of the user's is not taken for an outage of NATS
		if timedOut {
			err = renderTimeout{err}
		}
	}()
	return r.render(context.WithValue(r.waits.Context(ctx), renderRevisionKey{}, snap.Cursor().Revision()), snap)
}

// changedBy reports whether committed batches have changed what the table's reads return. A rejection counts, since
// it marks the row as stale.
func (t *table) changedBy(batches []*follower.Batch) bool {
	for _, e := range t.events(batches) {
		if t.changesRow(e.op) {
			return true
		}
	}
	return slices.ContainsFunc(batches, func(b *follower.Batch) bool {
		return slices.ContainsFunc(parsedOf(b).rejected, func(r rejectedUpdate) bool { return r.table == t })
	})
}
