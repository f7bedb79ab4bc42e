package projection

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// Rebuilder is the follower's watcher and repairer for a projection. Rows that can't go on, because they are of another
// version or schema, or the stream was trimmed or replaced, all get the same repair:
//
//  1. The projection runs again in an area, from the first record or from an artifact, until it has caught up.
//  2. One commit makes that area the one that is served.
//  3. Its differences go through the follower into the usual spaces, and so to indexes, hooks and watchers.
//  4. One commit sets their cursor and version and serves them again. The area is then cleared.
//
// After a crash it goes on in the same step.
type Rebuilder struct {
	Source
	Version string
	Release *Release
	// Tables are the full names of the tables' messages. Partial are those that may lack trimmed records.
	Tables  []string
	Partial []string
	Options repair.Options
	Logger  *slog.Logger
	// Prepare migrates a store to the tables' schemas. Project also applies records to it until it has caught up, and calls
	// applied after each commit.
	Prepare func(context.Context, store.Store) error
	Project func(ctx context.Context, s store.Store, from Source, applied func(cursor uint64)) error
	// Fits checks an artifact's schemas. OnProgress may be nil.
	Fits       func(store.Snapshot) (repair.Fit, error)
	OnProgress func(done, total uint64)
	// Folder commits changes through the follower.
	Folder repair.Folder

	outdated  bool // the rows may have needed a rebuild at the start
	history   atomic.Pointer[history]
	served    *Served
	replayed  *area
	replaying sync.Mutex
	progress  atomic.Pointer[repair.Progress]

	// These describe the served rows.
	verdict      atomic.Pointer[verdict]
	unknownEvent atomic.Pointer[error]
	adopted      atomic.Bool
	unsaved      atomic.Pointer[origin] // from their adoption until the next commit
}

// Attach records the version in a new store, removes what a crash has left, and returns the store for reads. commits is
// held for each commit.
func (r *Rebuilder) Attach(ctx context.Context, s store.Store, commits sync.Locker) (*Served, error) {
	rebuilt, err1 := openArea(s, commits, spaceRebuild)
	replayed, err2 := openArea(s, commits, spaceReplay)
	version, versioned, err3 := VersionOf(s)
	takeover, err4 := store.Meta(s, metaTakeover)
	resume, err5 := r.hasVersion(rebuilt)
	lacking, err6 := incomplete(s, s.Cursor(), r.Tables)
	err := cmp.Or(err1, err2, err3, err4, err5, err6)
	r.outdated = versioned && version != r.Version || takeover != nil || len(lacking) > 0
	r.newHistory(nil)
	r.served, r.replayed = &Served{Store: s, rebuilt: rebuilt, current: s}, replayed
	switch {
	case err != nil:
	case !versioned:
		err = rebuilt.commitOuter(ctx, []store.Op{versionOp(r.Version)})
	case takeover != nil:
		r.served.current, err = rebuilt, r.Prepare(ctx, rebuilt)
	case !resume:
		err = rebuilt.clear(ctx)
	}
	if err != nil {
		return nil, err
	}
	_, v, err := r.judgeServed(ctx)
	if err != nil {
		return nil, err
	}
	r.outdated = r.outdated || v.Fitness != Sound
	return r.served, replayed.clear(ctx)
}

// StartedOutdated reports whether the rows at the start were not those that this program computes. Their cursor then proves
// nothing until the projection is hydrated. r may be nil.
func (r *Rebuilder) StartedOutdated() bool { return r != nil && r.outdated }

// history is the time in which the rows are those of one sequence of records.
type history struct {
	context.Context
	end context.CancelCauseFunc
}

// History returns a context that ends when the rows are replaced by those of a changed stream.
func (r *Rebuilder) History() context.Context { return r.history.Load() }

func (r *Rebuilder) newHistory(why error) {
	ctx, end := context.WithCancelCause(context.Background())
	if old := r.history.Swap(&history{ctx, end}); old != nil {
		old.end(why)
	}
}

func (r *Rebuilder) hasVersion(g store.Getter) (bool, error) {
	version, ok, err := VersionOf(g)
	return ok && version == r.Version, err
}

// outdated makes the follower start a repair.
type outdated string

func (e outdated) Error() string      { return string(e) }
func (outdated) Is(target error) bool { return target == kv.ErrCursorExpired }

// Planned reports whether the follower logs a rebuild, and not a failure.
func (e outdated) Planned() bool { return e != errRestored }

// Open opens a watch, unless the rows need a rebuild first.
func (r *Rebuilder) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	switch version, _, err := VersionOf(r.served); {
	case err != nil:
		return nil, err
	case r.served.TakingOver():
		return nil, outdated("a rebuild was interrupted")
	case version != r.Version:
		return nil, outdated(fmt.Sprintf("the rows are of version %q, and need a rebuild for version %q", version, r.Version))
	}
	if err := r.checkTables(ctx); err != nil {
		return nil, err
	}
	if err := r.adoptServed(ctx); err != nil {
		return nil, err
	}
	w, err := r.Source.Open(ctx, req)
	if was := req.Known.CreatedUnixNano; err == nil && was != 0 && was != w.Info().Created.UnixNano() {
		_ = w.Close(ctx) // only waits for its read to end
		return nil, errRestored
	}
	return w, err
}

// errRestored starts the repair that notes the stream's new creation time, by which artifacts are told apart.
const errRestored = outdated("the stream was restored from a backup")

// checkTables starts a rebuild if a table has missed records. On a trimmed stream that takes an artifact, unless
// the program allows the table to be partial.
func (r *Rebuilder) checkTables(ctx context.Context) error {
	names, err := incomplete(r.served, r.served.Cursor(), r.Tables)
	if err != nil || len(names) == 0 {
		return err
	}
	info, err := r.Info(ctx)
	if err != nil {
		return err
	}
	if protocol.ResumeWindowOK(0, info.First) {
		r.Logger.Warn("fold: rebuilding, because a table was added and Version is the same", "tables", names, "version", r.Version)
		return outdated(fmt.Sprintf("the tables %v are new, and need a rebuild", names))
	}
	if whole := r.mustBeWhole(names); len(whole) > 0 {
		why := fmt.Sprintf("the tables %v lack the rows of earlier records", whole)
		r.verdict.Store(&verdict{Wrong, why})
		return outdated(why)
	}
	r.Logger.Info("fold: a partial table begins after the records that were applied without it",
		"tables", names, "records", r.served.Cursor().Revision())
	return r.served.rebuilt.commitOuter(ctx, []store.Op{incompleteOp(nil)})
}

// Progress returns the progress of the running repair.
func (r *Rebuilder) Progress() (repair.Progress, bool) {
	if p := r.progress.Load(); p != nil {
		return *p, true
	}
	return repair.Progress{}, false
}

// Repair rebuilds the rows. It commits the outcome itself, together with the version.
func (r *Rebuilder) Repair(ctx context.Context, q repair.Request, report *repair.Report) (out repair.Outcome, err error) {
	if q.Cause == protocol.CauseNoCursor { // Open finds out whether one is needed
		return repair.Outcome{Cursor: q.Cursor, Known: q.Known}, nil
	}
	*report = repair.Report{Cause: q.Cause.String(), Plan: "rebuild", Scope: kv.AllKeys().String(), Cursor: q.Cursor.String(), Began: time.Now()}
	if errors.As(q.Err, new(outdated)) {
		report.Cause = "rows outdated"
	}
	defer r.progress.Store(nil)
	if q.Err == error(errRestored) {
		out, err = r.noteRestore(ctx, q, report)
	} else {
		out, err = r.rebuild(ctx, q, report)
	}
	report.Ended = time.Now()
	if err != nil {
		report.Error = err.Error()
	}
	return out, err
}

// noteRestore keeps the rows, and ties them to the stream as it is now.
func (r *Rebuilder) noteRestore(ctx context.Context, q repair.Request, report *repair.Report) (repair.Outcome, error) {
	info, err := resumable(ctx, r.Log, q.Cursor.Revision(), q.Known)
	report.Cause, report.Plan, report.First, report.Last = "stream restored", "resume", info.First, info.Last
	q.Known.CreatedUnixNano = info.Created.UnixNano()
	return repair.Outcome{Cursor: q.Cursor, Known: q.Known}, err
}

func (r *Rebuilder) rebuild(ctx context.Context, q repair.Request, report *repair.Report) (repair.Outcome, error) {
	if !r.served.TakingOver() {
		if err := r.build(ctx, q, report); err != nil {
			return repair.Outcome{}, err
		}
	}
	return r.moveIntoPlace(ctx, report)
}

// lostTrack reports whether err means that rows can't go on with the stream.
func lostTrack(err error) bool { return errors.Is(err, kv.ErrCursorExpired) || logChanged(err) }

func logChanged(err error) bool {
	return errors.Is(err, kv.ErrLogReplaced) || errors.Is(err, kv.ErrLogRewound)
}

// build brings the rebuild area up to date and serves it.
func (r *Rebuilder) build(ctx context.Context, q repair.Request, report *repair.Report) error {
	info, err := resumable(ctx, r.Log, q.Cursor.Revision(), q.Known)
	report.First, report.Last = info.First, info.Last
	if err == nil && errors.As(q.Err, new(*Lost)) { // the server compares more than the records' times
		err = q.Err
	}
	changed := err
	switch {
	case logChanged(err) && !r.Options.AdoptNewLog && !q.Cursor.IsNone():
		remedy := "stop the program, move its store directory away and start it again, " +
			"or start it once with Repair.AdoptNewLog"
		if capability.Of(r.served.Store).InMemory {
			remedy = "restart the program"
		}
		return r.refuse(info, err, "reads still serve the local rows, which may be all that is left of records "+
			"that were lost in a power cut or a restore; to follow the stream as it is now, "+remedy)
	case err != nil && !lostTrack(err):
		return err
	}
	a := r.served.rebuilt
	why, err := r.usable(ctx, a, a.Cursor())
	if err == nil && why == "" {
		why, err = r.adoptArea(ctx, a, info)
	}
	if err != nil {
		return err
	}
	if why != "" {
		r.progress.Store(&repair.Progress{Stage: "preparing a rebuild"})
		if report.Artifact, err = r.seed(ctx, a, info, 0); err != nil {
			return err
		}
	}
	applied := func(cursor uint64) {
		total := max(info.Last, cursor)
		r.progress.Store(&repair.Progress{Stage: fmt.Sprintf("rebuilding from %d records", total), Keys: cursor})
		if r.OnProgress != nil {
			r.OnProgress(cursor, total)
		}
	}
	applied(a.Cursor().Revision())
	if err := r.Project(ctx, a, r.Source, applied); err != nil {
		if !errors.As(err, new(*ApplyStopped)) {
			return err
		}
		return r.refuse(info, err, "reads still serve the earlier rows; correct apply and restart, or go back to the earlier Version")
	}
	if err := r.takeOver(ctx, a); err != nil {
		return err
	}
	if logChanged(changed) {
		r.newHistory(changed)
	}
	return nil
}

// takeOver serves the rebuild area.
func (r *Rebuilder) takeOver(ctx context.Context, a *area) error {
	o, err := storedOrigin(a)
	if err != nil {
		return err
	}
	if err := a.commitOuter(ctx, []store.Op{{Key: store.MetaKey(metaTakeover), Value: []byte{1}}}); err != nil {
		return err
	}
	r.noteUnread(&o.Unread)
	r.adopted.Store(false)
	r.unsaved.Store(nil)
	r.served.serve(a)
	return nil
}

// ApplyStopped marks an error of Rebuilder.Project or Prepare that another attempt would repeat.
type ApplyStopped struct{ Err error }

func (e *ApplyStopped) Error() string { return e.Err.Error() }
func (e *ApplyStopped) Unwrap() error { return e.Err }

// moveIntoPlace makes the usual spaces equal to the rebuild area, and serves them.
func (r *Rebuilder) moveIntoPlace(ctx context.Context, report *repair.Report) (out repair.Outcome, err error) {
	s, a := r.served.Store, r.served.rebuilt
	if err := r.moveRows(ctx, report); err != nil {
		return out, err
	}
	w := opWriter{commit: a.commitOuter}
	if err := diff(ctx, s, a, SpaceSetAside, w.add); err != nil {
		return out, err
	}
	o, err := storedOrigin(a)
	if err == nil {
		w.ops, err = o.appendOps(w.ops, s)
	}
	out.Cursor = a.Cursor()
	if err == nil {
		out.Known, err = layout.Log(a)
	}
	var lacking []string
	if err == nil {
		lacking, err = incomplete(a, out.Cursor, r.Tables)
	}
	if err != nil {
		return out, err
	}
	ops := append(w.ops, versionOp(o.Version), incompleteOp(lacking), store.Op{Key: store.MetaKey(store.MetaLog), Value: out.Known.AppendBytes(nil)},
		store.Op{Key: store.MetaKey(metaTakeover), Delete: true}, store.Op{Key: a.inner.key(store.MetaKey(metaVersion)), Delete: true})
	a.commits.Lock()
	err = s.Apply(ctx, &store.Batch{Ops: ops}, out.Cursor)
	a.commits.Unlock()
	if err != nil {
		return out, err
	}
	// The cursor has moved, so nothing below may fail the repair.
	r.served.serve(s)
	report.NewCursor = out.Cursor.String()
	if err := a.clear(ctx); err != nil && ctx.Err() == nil {
		r.Logger.Warn("fold: the copy of the rebuilt rows stays on disk until the next start", "err", err)
	}
	return out, nil
}

func (r *Rebuilder) moveRows(ctx context.Context, report *repair.Report) error {
	var changes []repair.Change
	size := 0
	flush := func() (err error) {
		r.progress.Store(&repair.Progress{Stage: "moving rebuilt rows into place", Keys: report.Put + report.Deleted})
		if len(changes) > 0 {
			err = r.Folder.Fold(ctx, changes)
		}
		changes, size = nil, 0
		return err
	}
	err := diff(ctx, r.served.Store, r.served.rebuilt, store.SpaceData, func(_ context.Context, key, value []byte, exists bool) error {
		u := &kv.Update{Key: store.NATSKey(key), Op: kv.OpDelete}
		if exists {
			rec, err := store.ParseRecord(bytes.Clone(value))
			if err != nil {
				return err
			}
			u = rowcodec.PutOf(u.Key, &rec)
			report.Put++
		} else {
			report.Deleted++
		}
		u.Reason = kv.ReasonRepair
		if changes, size = append(changes, repair.Change{Update: *u}), size+u.Size(); len(changes) < r.Options.Chunk && size < chunkBytes {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// RebuildError is runtime.RebuildError.
type RebuildError struct {
	Stream, Version string
	First, Tail     uint64
	Err             error
	hint            string
}

func (r *Rebuilder) refuse(info kv.LogInfo, err error, hint string) error {
	return &RebuildError{Stream: r.Name(), Version: r.Version, First: info.First - 1, Tail: info.Last, Err: err, hint: hint}
}

func (e *RebuildError) Error() string {
	return fmt.Sprintf("cannot project version %q of %s (first record %d, tail %d): %v", e.Version, e.Stream, e.First, e.Tail, e.Err)
}

func (e *RebuildError) Is(target error) bool { return target == repair.ErrRefused }
func (e *RebuildError) Unwrap() error        { return e.Err }

// Hint returns advice for the operator.
func (e *RebuildError) Hint() string { return e.hint }
