package owners

import (
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/elect"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// The bucket's state is read every busyState while owned rows change, and otherwise every idleState.
	busyState, idleState = time.Second, 15 * time.Second
	// passMarkers limits the removals between two looks at the bucket's state.
	passMarkers = 4096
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
	// unmarked holds the keys of evicted rows that have no marker yet.
	unmarked map[string]struct{}
}

// run removes markers until that fails. A cleaner without the permission keeps its seat, and tries again much later.
func (t *trimmer) run(ctx context.Context, works func()) error {
	for {
		more, err := t.pass(ctx)
		if err != nil && !permanent(err) {
			return fmt.Errorf("remove delete markers: %w", err)
		}
		works()
		wait := tick
		if err != nil {
			t.tables.Log.Warn("fold: this node can't remove the delete markers of owned rows, so the bucket may grow", "err", err, "hint", hintOf(err))
			t.allowed, wait = false, refusedWait
		} else if more {
			continue
		}
		if !elect.Sleep(ctx, wait) {
			return nil
		}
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
	t.mu.Lock()
	t.state.Rows = len(t.owners)
	due := t.markers.due(t.state, t.delay, limit)
	stuck := t.noRoom && len(t.markers.byKey) <= 1 && !t.state.Sealed
	t.noRoom = false
	if t.markers.overflowed && len(due) == 0 && len(t.markers.byKey) < len(t.owners)+maxBacklog/2 {
		t.rewatch()
	}
	t.mu.Unlock()
	if err := each(ctx, due, t.remove); err != nil {
		return false, err
	}
	t.allowed = t.allowed || len(due) > 0
	if stuck {
		if err := t.evict(ctx); err != nil {
			return false, err
		}
	}
	return len(due) == limit, t.mark(ctx)
}

// refresh reads the bucket's state if that is old and may matter.
func (t *trimmer) refresh(ctx context.Context) error {
	t.mu.Lock()
	matters, every := len(t.markers.byKey) > 1 || t.noRoom, idleState
	if t.changed.After(t.readAt) {
		every = busyState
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

// evict removes a few rows of ended sessions from a bucket that has no room for a marker, and no marker to remove.
func (t *trimmer) evict(ctx context.Context) error {
	for key, id := range t.someDeadRows() {
		e, err := read(ctx, t.tables.Bucket, key)
		if err != nil {
			return err
		}
		if t.tables.OwnerOf(&e.Update) != id {
			continue
		}
		t.unmarked[key] = struct{}{}
		if err := t.log.Remove(ctx, key, trim.MessageOf(&e.Update)); err != nil {
			return err
		}
	}
	return nil
}

// someDeadRows returns keys to evict, each with the ID of its session.
func (t *trimmer) someDeadRows() map[string]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := map[string]string{}
	for id, s := range t.sessions {
		for key := range s.rows {
			if !s.ended || len(rows) == evictedRows {
				break
			}
			rows[key] = id
		}
	}
	return rows
}

// mark writes the markers of evicted rows while there is room. Without its marker, a row stays in folds until their next audit.
func (t *trimmer) mark(ctx context.Context) error {
	for key := range t.unmarked {
		err := t.log.Mark(ctx, key)
		if t.log.IsFull(err) {
			return nil
		}
		if err != nil {
			return err
		}
		delete(t.unmarked, key)
	}
	return nil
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
