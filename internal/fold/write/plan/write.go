package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
)

// A plan that is not atomic is sent in parts. A part doubles while it takes at most partDelay longer than the quickest one, and
// halves otherwise. So a slow link has no long queue, which would hold up heartbeats and outlast a first fence's wait.
const (
	minPartBytes, firstPartBytes, maxPartBytes = 2 << 10, 16 << 10, 1 << 20
	partDelay                                  = 500 * time.Millisecond
	// messageBytes estimates a message without its key and value.
	messageBytes = 200
)

// WriteOptions configure Write.
type WriteOptions struct {
	// Fenced is required.
	Fenced gate.Fenced
	// SkipConflicts goes on with the other changes after a conflict, which is then no error.
	SkipConflicts bool
	// EqualConflicts makes another writer's equal write a conflict. After a lost answer, such a write still counts as ours.
	EqualConflicts bool
	// Parts, if not nil, claims the unique values of each part.
	Parts *gate.Parts
	// Progress, if not nil, is called after each part.
	Progress func(done, total int)
}

// Result counts the changes by their state.
type Result struct {
	Written, Conflicts, Unknown int
	// First and Last are the lowest and the highest revision written, or 0.
	First, Last uint64
	// Atomic is false if the changes were sent in parts.
	Atomic bool
}

// writer is the state of Write.
type writer struct {
	*Plan
	WriteOptions
	batchLimit int // operations in a fenced batch; 0 if the bucket allows none
	partBytes  int
	partLimit  int  // changes in a part
	busy       bool // the last part met a newer status
	cramped    bool // the bucket has refused a part as full
	quickest   time.Duration
	byKey      map[string]*Change // only with Parts
	seen       uint64             // the highest revision that was read or written
}

// Write stores the changes that are not Done, and sets their states. The result is valid after an error too.
func (p *Plan) Write(ctx context.Context, o WriteOptions) (Result, error) {
	w := &writer{Plan: p, WriteOptions: o, batchLimit: max(p.maxBatch()-1, 0), partBytes: firstPartBytes, partLimit: len(p.Changes)}
	var left []*Change
	for i := range p.Changes {
		c := &p.Changes[i]
		w.seen = max(w.seen, c.Old.Revision, c.Revision)
		if c.State == Conflict {
			c.State = Pending
		}
		if c.State != Done {
			left = append(left, c)
		}
	}
	err := w.writeAll(ctx, left)
	r := p.result()
	switch {
	case err == nil:
		return r, nil
	case r.Unknown > 0:
		err = bucket.Unclassified(err)
		return r, fmt.Errorf("wrote %d of %d changes, %w for %d more: %w", r.Written, len(p.Changes), kv.ErrOutcomeUnknown, r.Unknown, err)
	}
	return r, fmt.Errorf("wrote %d of %d changes: %w", r.Written, len(p.Changes), err)
}

func (p *Plan) result() Result {
	r := Result{Atomic: p.Atomic}
	for i := range p.Changes {
		c := &p.Changes[i]
		switch c.State {
		case Done:
			r.Written++
		case Conflict:
			r.Conflicts++
		case Unknown:
			r.Unknown++
		}
		if c.Revision != 0 {
			r.First, r.Last = min(cmp.Or(r.First, c.Revision), c.Revision), max(r.Last, c.Revision)
		}
	}
	return r
}

// atomicAttempts limits the tries of an atomic plan beside a controller. A write to any of its rows fails the whole batch.
const atomicAttempts = 3

// writeAll checks the log before and after each part, since a re-created bucket gives the same revisions to other rows.
func (w *writer) writeAll(ctx context.Context, left []*Change) error {
	if err := w.checkLog(ctx, w.seen); err != nil {
		return err
	}
	for failures := 0; len(left) > 0; {
		part, began := w.nextPart(left), time.Now()
		failure := w.sendClaimed(ctx, part)
		w.resize(time.Since(began))
		maySplit := failure != nil && part[0].Unit == 0
		adapted := maySplit && (w.adapt(failure) || w.adaptToRoom(ctx, part, failure))
		if failure != nil && !adapted && !w.mayPass(failure) {
			return failure
		}
		err := w.settle(ctx, part)
		for n := 1; n < settleAttempts && w.isOutage(err) && pause(ctx, n) == nil; n++ {
			err = w.settle(ctx, part)
		}
		if err != nil {
			return err
		}
		open := unsettled(part)
		if errors.Is(failure, kv.ErrOutcomeUnknown) && len(open) > 0 && len(open) < len(part) {
			w.Atomic = false // the server has stored a part of the batch
		}
		left = left[len(part)-len(open):]
		copy(left, open)
		if adapted && w.cramped {
			slices.SortStableFunc(left, byGrowth)
		}
		if w.busy && w.Atomic && len(open) > 1 && failures+1 >= atomicAttempts {
			w.Atomic, adapted = false, true
		}
		if adapted || len(open) < len(part) {
			failures = 0
		} else if failures++; failures == attempts || !w.busy && pause(ctx, failures) != nil {
			return errors.Join(failure, ctx.Err())
		}
		if w.Progress != nil {
			w.Progress(len(w.Changes)-len(left), len(w.Changes))
		}
	}
	return nil
}

func (w *writer) nextPart(left []*Change) []*Change {
	if w.Atomic {
		return left
	}
	size := 0
	for i, c := range left {
		size += len(c.Key) + len(c.New.Bytes) + messageBytes
		if i == 0 || (c.Unit != 0 && c.Unit == left[i-1].Unit) {
			continue
		}
		isFull := size > w.partBytes || i >= w.partLimit
		if isFull || c.stage() != left[0].stage() {
			return left[:i]
		}
	}
	return left
}

func (w *writer) resize(took time.Duration) {
	if took <= w.quickest+partDelay {
		w.partBytes = min(2*w.partBytes, maxPartBytes)
	} else {
		w.partBytes = max(w.partBytes/2, minPartBytes)
	}
	w.quickest = min(cmp.Or(w.quickest, took), took)
}

// adapt reports whether the server allows smaller batches than the plan expected, and changes to those.
func (w *writer) adapt(err error) bool {
	size, tooLarge := errors.AsType[*kv.BatchSizeError](err)
	no, unsupported := errors.AsType[*kv.UnsupportedError](err)
	switch {
	case w.batchLimit == 0:
		return false
	case tooLarge:
		w.batchLimit = max(min(cmp.Or(size.Limit, size.Ops/2), size.Ops)-1, 0)
	case unsupported && (no.Setting == "AtomicPublish" || no.Setting == "ServerVersion"):
		w.batchLimit = 0
	default:
		return false
	}
	w.Atomic = false
	return true
}

// settleAttempts limits the tries to learn what a part has stored. Each may take the bucket's timeout.
const settleAttempts = 3

// settle reads the keys of the changes that were not acknowledged, and sets their states.
func (w *writer) settle(ctx context.Context, part []*Change) error {
	// The bucket that has acknowledged the only row has all of the plan, whichever log it is.
	if w.request.isOneRow() && part[0].Revision > w.Log.Last {
		return nil
	}

	open := unsettled(part)
	keys := make([]string, len(open))
	for i, c := range open {
		keys[i] = c.Key
	}
	origin, err := bulk.OriginOf(ctx, w.bucket)
	if err != nil {
		return err
	}
	began := time.Now()
	found, err := readEach(ctx, origin, keys)
	during := bucket.Since(began)
	if err == nil {
		err = w.checkLog(ctx, w.seen)
	}
	if err == nil { // a key that seems to have gone back, or to exist again, may be a deposed leader's
		err = confirmEach(ctx, origin, keys, found, during, func(i int) bool {
			expected := open[i].Old.Revision
			return found[i].Revision < expected || expected == 0 && found[i].Revision != 0
		})
	}
	if err == nil {
		err = w.fillKept(ctx, keys, found)
	}
	if err != nil {
		return err
	}
	var conflict, lost error
	w.busy = false
	for i, c := range open {
		now := &found[i]
		reread := Reread{
			Expected: c.Old.Revision, Found: now.Revision, Existed: c.Old.Exists() || c.Kind == Delete,
			AsWanted: c.leaves(now) && (!w.EqualConflicts || c.State == Unknown), OnlyStatus: c.onlyStatusChanged(now),
			Unanswered: c.State == Unknown,
		}
		stillAbsent := w.kept != nil && !reread.Existed && now.Op == kv.OpAgedOut
		if stillAbsent { // the node keeps no row, so it was a delete marker that aged out
			reread.Found = 0
		}
		switch Recheck(reread) {
		case Pending: // an Unknown one may still arrive
			if reread.OnlyStatus {
				if err := w.takeStatus(c, now); err != nil {
					return err
				}
				w.busy = true
			}
			c.Old.Revision = now.Revision
		case Done:
			w.record(c, now.Revision, nil)
		case Unknown:
			if lost == nil {
				lost = fmt.Errorf("key %q: another writer has changed it since, before or after this write", c.Key)
			}
		default:
			c.State = Conflict
			if conflict == nil && !w.SkipConflicts {
				conflict = staleError{&kv.ConflictError{
					Key: c.Key, Expected: kv.Revision(c.Old.Revision), Current: kv.Revision(now.Revision), Gone: !now.Exists(),
				}}
			}
		}
	}
	holdUnits(part)
	return cmp.Or(lost, conflict)
}

// leaves reports whether s is what the change would leave in the bucket.
func (c *Change) leaves(s *Stored) bool {
	if c.Kind == Delete {
		return s.Op.Removes() || !s.Exists() && drops(c.Table)
	}
	return s.Exists() && s.Revision > c.Old.Revision && (s.sameBytes(&c.New) || c.sameButStatus(s, &c.New)) && s.sameTTL(&c.New)
}

func unsettled(part []*Change) []*Change {
	return slices.DeleteFunc(slices.Clone(part), (*Change).isSettled)
}

func (c *Change) isSettled() bool { return c.State == Done || c.State == Conflict }
