package sessions

import (
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// The bucket's state is read every busyState while owned rows change, and otherwise every idleState.
	busyState, idleState = time.Second, 15 * time.Second
	// passMarkers limits the removals between two looks at the bucket's state.
	passMarkers = 4096
	// roomMarkers is how many markers are removed at first to make room for the record.
	roomMarkers = 4
	// evictedRows is how many dead rows are removed at a time to make room for the markers of the others.
	evictedRows = 16
	// roomWait is how long a session's delete waits for a cleaner to make room.
	roomWait = 3 * trim.ShortLife
)

// TrimMarkers makes the node's cleaner remove the delete markers of the keys that match. It must be called before Clean.
func (t *Tables) TrimMarkers(match func(key string) bool) { t.tidier.inOwnedTable = match }

// trimmer is the part of a cleaner that removes delete markers. It is for one goroutine.
type trimmer struct {
	*cleaner
	state   trim.Bucket
	readAt  time.Time
	allowed bool // the server has accepted a pass
	// unrecorded is the revision up to which markers were removed while the bucket had no room for the record, or 0.
	unrecorded uint64
	// evicted removes dead rows when the bucket has no room for a marker, and no marker to remove.
	evicted overflow
}

// run removes markers until that fails. A cleaner without the permission keeps its lease, and tries again much later.
func (t *trimmer) run(ctx context.Context, works func()) error {
	defer t.reportSize(trim.Bucket{})
	for {
		more, err := t.pass(ctx)
		t.reportSize(t.state)
		if err != nil && !Permanent(err) {
			return fmt.Errorf("remove delete markers: %w", err)
		}
		works()
		wait := tick
		if err != nil {
			t.tables.Log.Warn("fold: this node can't remove the delete markers of owned rows, so the bucket may grow",
				"err", err, "hint", failure.Hint(err))
			t.allowed, wait = false, task.DeniedPause
		} else if more {
			continue
		}
		if !elect.Sleep(ctx, wait) {
			return nil
		}
	}
}

// reportSize shows in the status whether a bucket in that state is too small.
func (t *trimmer) reportSize(b trim.Bucket) {
	if err := b.TooSmall(t.tables.Bucket.Name()); err != nil {
		t.tables.Tasks.Failures.Report(failure.Size, err)
	} else {
		t.tables.Tasks.Failures.Report(failure.Size, nil)
	}
}

// pass removes markers that are due. It reports whether there may be more.
func (t *trimmer) pass(ctx context.Context) (more bool, err error) {
	if err := t.refresh(ctx); err != nil {
		return false, err
	}
	limit := passMarkers
	if !t.allowed { // the server logs each denial
		limit = 1
	}
	removed, err := t.removeDue(ctx, limit)
	if err != nil {
		return false, err
	}
	if removed > 0 {
		t.allowed, t.readAt = true, time.Time{}
	}
	t.mu.Lock()
	stuck := t.noRoom && removed == 0 && len(t.markers.byKey) <= 1 && !t.state.Sealed
	t.noRoom = false
	if t.markers.overflowed && len(t.markers.byKey) < len(t.owners)+maxBacklog/2 {
		t.rewatch()
	}
	t.mu.Unlock()
	if stuck {
		if err := t.evicted.purge(ctx, t.tables.Bucket, t.log, t.someDeadRows()); err != nil {
			return false, err
		}
	}
	return removed == limit, t.evicted.mark(ctx, t.log)
}

// removeDue removes at most limit markers, and returns their number. A full bucket refuses the record that must come first.
// Then a few markers go ahead of it, and twice as many each time that other writers have taken the room.
func (t *trimmer) removeDue(ctx context.Context, limit int) (removed int, err error) {
	due, early := t.dueMarkers(limit)
	if err = t.record(ctx, early); err == nil {
		return len(due), each(ctx, due, t.remove)
	}
	for few := roomMarkers; t.log.IsFull(err); few *= 2 {
		if due, early = t.dueMarkers(min(few, limit-removed)); len(due) == 0 {
			return removed, nil
		}
		t.unrecorded = max(t.unrecorded, early)
		if err := each(ctx, due, t.remove); err != nil {
			return removed, err
		}
		removed += len(due)
		err = t.record(ctx, early)
	}
	return removed, err
}

func (t *trimmer) dueMarkers(limit int) (due map[string]trim.Message, early uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.markers.due(t.state, t.delay, limit)
}

// record tells the folds that markers go early up to a revision, which may be 0. It includes those that are unrecorded.
func (t *trimmer) record(ctx context.Context, upTo uint64) error {
	if upTo = max(upTo, t.unrecorded); upTo == 0 {
		return nil
	}
	err := t.log.Record(ctx, trim.Record{UpTo: upTo, Limit: t.state.Limit})
	if err == nil {
		t.unrecorded = 0
	}
	return err
}

// refresh reads the bucket's state if that is old and may matter.
func (t *trimmer) refresh(ctx context.Context) error {
	t.mu.Lock()
	matters, every := len(t.markers.byKey) > 1 || t.noRoom || t.state.Early.UpTo != 0, idleState
	if t.changed.After(t.readAt) {
		every = busyState
		if t.state.Used() > 0.5 { // a second of writes may fill it
			every = tick
		}
	}
	t.mu.Unlock()
	if !t.readAt.IsZero() && (!matters || time.Since(t.readAt) < every) {
		return nil
	}
	asked := time.Now()
	state, err := t.log.State(ctx)
	if err == nil {
		t.state, t.readAt = state, asked
	}
	return err
}

func (t *trimmer) remove(ctx context.Context, key string, message trim.Message) error {
	if err := t.log.Remove(ctx, key, message); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.markers.removed(key, message)
	return nil
}

// someDeadRows returns a few rows of ended sessions.
func (t *trimmer) someDeadRows() map[string]kv.Version {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := map[string]kv.Version{}
	for _, s := range t.sessions {
		for key, at := range s.rows {
			if !s.ended || len(rows) == evictedRows {
				break
			}
			rows[key] = at
		}
	}
	return rows
}

type deleteFunc = func(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error)

// waitingForRoom returns a function that repeats a delete while the bucket is full. A marker can be larger than its row.
func waitingForRoom(log trim.Log, once deleteFunc) deleteFunc {
	return func(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error) {
		began := time.Now()
		for tries := 0; ; tries++ {
			at, err := once(ctx, key, o)
			if !log.IsFull(err) || time.Since(began) > roomWait {
				return at, err
			}
			if !elect.Sleep(ctx, pace.Jitter(backoff.Double(tick, tries, trim.ShortLife/2))) {
				return at, err
			}
		}
	}
}
