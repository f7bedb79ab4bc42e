package fold

import (
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// flushWork is the flush in progress.
type flushWork struct {
	segs         []*segment
	merged       []kv.Update
	ops          []store.Op
	owed         kv.Owed // in the store
	hooks, store time.Duration
}

func (l *loop) worker() {
	defer close(l.idle)
	for job := range l.work {
		l.post(event{in: job()})
	}
}

func (l *loop) submit(job func() machine.Input) { l.work <- job }

// startFlush gathers the flush's segments; a retry finds them gathered.
func (l *loop) startFlush(f machine.Flush) {
	if len(l.flush.segs) > 0 {
		return
	}
	for _, id := range f.Segments {
		l.flush.segs = append(l.flush.segs, l.segs[id])
		delete(l.segs, id)
	}
}

func (l *loop) runHooks() machine.Input {
	began := l.cfg.timers.worker.start(StuckHook)
	err := l.prepareInjected()
	if err == nil {
		err = l.cfg.sink.hooks(l.ctx, l.flush.segs)
	}
	l.flush.hooks += time.Since(began)
	l.cfg.timers.worker.stop()
	var halt *HaltError
	return machine.HooksDone{Err: err, Fatal: errors.As(err, &halt) || errors.Is(err, errParsePanicked), Transient: l.transient(err)}
}

func (l *loop) applyStore(f machine.Flush) machine.Input {
	began := l.cfg.timers.worker.start(StuckCommit)
	err := l.apply(f)
	l.flush.store += time.Since(began)
	l.cfg.timers.worker.stop()
	fatal := errors.Is(err, store.ErrPoisoned) || errors.Is(err, store.ErrClosed) || errors.Is(err, errPanicked)
	return machine.StoreDone{Err: err, Fatal: fatal, Transient: l.transient(err)}
}

var errPanicked = errors.New("panicked")

func (l *loop) apply(f machine.Flush) (err error) {
	b := store.Batch{Bulk: f.Bulk}
	switch len(l.flush.segs) {
	case 0: // a cursor alone
	case 1:
		b.Updates = l.flush.segs[0].updates
	default:
		l.flush.merged = l.flush.merged[:0]
		for _, s := range l.flush.segs {
			l.flush.merged = append(l.flush.merged, s.updates...)
		}
		b.Updates = l.flush.merged
	}
	ops := l.log.appendOps(l.flush.ops[:0], l.flush.segs)
	if f.Owed != l.flush.owed {
		ops = append(ops, store.Op{Key: store.MetaKey(store.MetaOwed), Value: f.Owed.AppendBytes(nil)})
	}
	defer func() { l.cfg.sink.applied(err) }()
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("store apply %w: %v\n%s", errPanicked, p, debug.Stack())
		}
	}()
	if ops, err = l.cfg.sink.ops(l.flush.segs, ops); err != nil {
		return err
	}
	l.flush.ops, b.Ops = ops, ops
	if err := l.cfg.store.Apply(l.ctx, &b, f.Cursor); err != nil {
		return fmt.Errorf("store apply: %w", err)
	}
	l.flush.owed = f.Owed
	return nil
}

// flushCommitted reports a flush that is done, and frees what it held.
func (l *loop) flushCommitted(c machine.Committed) {
	w := &l.flush
	if ids := c.Flush.Segments; len(ids) > 0 {
		l.flushed.set(ids[len(ids)-1])
	}
	l.cfg.sink.committed(w.segs, c.Flush.Cursor)
	if l.cfg.store == nil {
		l.log.sample(w.segs)
	}
	if f := l.cfg.onApplied; f != nil && c.Moved {
		a := Applied{Cursor: c.Flush.Cursor, Durable: c.Flush.Cursor, Updates: c.Flush.Updates}
		if l.cfg.store != nil {
			a.Durable = l.cfg.store.Durable()
		} else {
			a.Log = l.log.get()
		}
		f(a)
	}
	if f := l.cfg.events.Flushed; f != nil && (c.Moved || c.Flush.Updates > 0) {
		f(Flushed{Updates: c.Flush.Updates, Bytes: c.Flush.Bytes, Cursor: c.Flush.Cursor, Hooks: w.hooks, Store: w.store})
	}
	l.applied.set(c.Flush.Cursor.Revision())
	for _, s := range w.segs {
		s.injected.end(nil)
		l.free.put(s)
	}
	clear(w.merged)
	clear(w.ops)
	*w = flushWork{segs: w.segs[:0], merged: w.merged[:0], ops: w.ops[:0], owed: w.owed}
}

// transient reports whether a flush that failed with err is retried without limit.
func (l *loop) transient(err error) bool {
	permanent := errors.Is(err, store.ErrCorrupt) || errors.Is(err, store.ErrFormat) || errors.Is(err, store.ErrReadOnly)
	return l.cfg.keepRetrying && !permanent
}

// logFailureEvery thins out the log of a flush that keeps failing to about one line a minute.
const logFailureEvery = 10

// attemptDone reports the result of one attempt at a flush's hooks or commit.
func (l *loop) attemptDone(err error) {
	l.flushErr = err
	n := l.m.Failures()
	if err == nil {
		if n > 0 {
			l.cfg.log.Info("fold: flush recovered", "failures", n)
		}
		return
	}
	n++
	if f := l.cfg.events.FlushFailed; f != nil {
		f(err, n)
	}
	if n <= MaxFailures || n%logFailureEvery == 0 {
		l.cfg.log.Warn("fold: flush failed", "failures", n, "err", err)
	}
}
