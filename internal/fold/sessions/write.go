package sessions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// A write whose rows keep changing, as while a cleaner deletes them, is sent up to writeAttempts times. That takes about 15 s.
const writeAttempts, maxWritePause = 24, time.Second

// ErrTaken matches the error of a create whose row another session owns.
var ErrTaken = errors.New("another session owns the row")

// ownedError is a create of a row that a session owns.
type ownedError struct {
	exists *kv.ExistsError
	owner  string
	own    bool // it is the writer's session
}

func (e *ownedError) Error() string {
	if e.own {
		return fmt.Sprintf("%v, and this session owns it", e.exists)
	}
	return fmt.Sprintf("%v, and another session owns it: %s", e.exists, e.owner)
}

func (e *ownedError) Unwrap() error        { return e.exists }
func (e *ownedError) Is(target error) bool { return target == ErrTaken && !e.own }

func (e *ownedError) Hint() string {
	if e.own {
		return "change the row with Put or Update; in the function that registers the session's rows, pass that function's context to Create"
	}
	return "the row is free once that session deletes it or closes, or a TTL after its process has died"
}

// Op is an operation of a write.
type Op struct {
	kv.BatchOp
	// Session is nil if the writer has none, or the table has no owner.
	Session *Session
	// Exact makes a create fail on any row, because its value was computed from there being none.
	Exact bool
	// Kept is set by Write if it has left out a create. It is the version of the equal row that the session has.
	Kept kv.Version
}

// creates and releases report whether the operation is a create or a delete that depends on the row's owner.
func (o *Op) creates() bool  { return o.Session != nil && o.Kind == kv.BatchCreate && !o.Exact }
func (o *Op) releases() bool { return o.Session != nil && o.Kind == kv.BatchDelete && o.At.IsUnknown() }

// step is an Op and the form in which it is sent.
type step struct {
	Op
	send kv.BatchOp
	// leftOut is true for a delete of a row that the session does not own. wrote is its last write of that row.
	leftOut bool
	wrote   kv.Version
	// unchanged is true for a create whose row has that value already, at version send.At.
	unchanged bool
	// refusal is set for a create or a purge that can't succeed.
	refusal error
}

// Write stores ops by the rules of their sessions, and returns the last version. store is like kv.Batcher's WriteBatch.
//
// A create of a row that the session may replace becomes an update. A delete gets the version of the session's row, or is left
// out. Both are conditional on the version that showed the owner, so neither can change another's row.
//
// If no operation would change a row, all are left out. Otherwise each create is sent, since the others depend on its condition.
func Write(ctx context.Context, ops []Op, store func(context.Context, []kv.BatchOp) (kv.Version, error)) (kv.Version, error) {
	steps := make([]step, len(ops))
	for i, op := range ops {
		steps[i] = step{Op: op, send: op.BatchOp}
		if op.Session != nil {
			if err := op.Session.awaitBegun(ctx); err != nil {
				return kv.Version{}, err
			}
			if err := op.checkMayTake(ctx); err != nil {
				return kv.Version{}, &kv.BatchError{Index: i, Key: op.Key, Err: err}
			}
			defer op.Session.beginWrite(op.Key)()
		}
	}
	for attempt := 0; ; attempt++ {
		if err := prepareSteps(ctx, steps, attempt > 0); err != nil {
			return kv.Version{}, err
		}
		if !slices.ContainsFunc(steps, func(st step) bool { return !st.leftOut && !st.keeps() }) {
			return keepSteps(ctx, ops, steps, store)
		}
		version, err := sendSteps(ctx, steps, store)
		failed, ok := errors.AsType[*kv.BatchError](err)
		switch {
		case !ok || !errors.Is(err, kv.ErrConflict) || attempt+1 == writeAttempts:
			return version, err
		case !ops[failed.Index].creates() && !ops[failed.Index].releases():
			return version, err
		case attempt > 0 && !elect.Sleep(ctx, backoff.Double(2*time.Millisecond, attempt, maxWritePause)):
			return kv.Version{}, ctx.Err()
		}
	}
}

// checkMayTake refuses a create by which an unfit node would take a name. A session keeps the names that it has.
func (o *Op) checkMayTake(ctx context.Context) error {
	if o.Kind != kv.BatchCreate {
		return nil
	}
	s := o.Session
	bar := s.tables.barred(ctx, condition.TakeName)
	s.mu.Lock()
	defer s.mu.Unlock()
	if bar == nil || s.rows[o.Key].state == rowOwned {
		return nil
	}
	return fmt.Errorf("this node leaves the row to a healthy one: %w", bar)
}

// prepareSteps decides how each step is sent. Before a conflict it reads only the rows of deletes whose version is unknown,
// and of creates that register repeats.
func prepareSteps(ctx context.Context, steps []step, conflicted bool) error {
	toRead := map[string]*step{}
	for i := range steps {
		st, known := &steps[i], true
		if st.releases() {
			st.wrote, known = st.Session.lastWrite(st.Key)
			st.send.At = st.wrote
		}
		if !known || st.creates() && st.Session.repeats(ctx, st.Key) || conflicted && (st.creates() || st.releases()) {
			toRead[st.Key] = st
		}
	}
	if len(toRead) == 0 {
		return nil
	}
	err := each(ctx, toRead, func(ctx context.Context, key string, st *step) error {
		e, err := st.Session.readOwner(ctx, key)
		if err != nil {
			return fmt.Errorf("read the row's owner: %w", err)
		}
		st.send, st.unchanged = st.BatchOp, false
		switch {
		case st.releases():
			st.Session.noteOwnerless(key, &e.Update)
			may, refusal := st.Session.mayDelete(key, &e.Update, st.Purge)
			st.send.At, st.leftOut, st.refusal = e.Version, !may, refusal
		case e.Op == kv.OpPut:
			st.send.Kind, st.send.At, st.refusal = kv.BatchUpdate, e.Version, st.Session.checkReplace(ctx, key, &e.Update)
			st.unchanged = st.refusal == nil && st.equals(&e.Update)
		}
		return nil
	})
	if i := slices.IndexFunc(steps, func(st step) bool { return st.refusal != nil }); err == nil && i >= 0 {
		return &kv.BatchError{Index: i, Key: steps[i].Key, Err: steps[i].refusal}
	}
	return err
}

// sendSteps makes one attempt, and records its result in the sessions. The index of a *kv.BatchError is one of steps.
func sendSteps(ctx context.Context, steps []step, store func(context.Context, []kv.BatchOp) (kv.Version, error)) (kv.Version, error) {
	var ops []kv.BatchOp
	var indexes []int
	for i, st := range steps {
		if !st.leftOut {
			ops, indexes = append(ops, st.send), append(indexes, i)
		}
	}
	sent := time.Now()
	for i := range steps {
		if st := &steps[i]; st.Session != nil && st.Put.TTL > 0 {
			st.Session.beforeSend(&st.Op, sent)
		}
	}
	last, err := store(ctx, ops)
	if failed, ok := errors.AsType[*kv.BatchError](err); ok && indexes[failed.Index] != failed.Index {
		err = &kv.BatchError{Index: indexes[failed.Index], Key: failed.Key, Err: failed.Err}
	}
	if err != nil && !errors.Is(err, kv.ErrOutcomeUnknown) {
		return last, err
	}
	for n, i := range indexes {
		var at kv.Version
		if err == nil {
			at = kv.Revision(last.Seq() - uint64(len(ops)-1-n))
		}
		if st := &steps[i]; st.Session != nil {
			st.Session.record(ctx, &st.Op, sent, at)
		}
	}
	for _, st := range steps {
		if st.leftOut {
			st.Session.forget(st.Key, st.wrote)
		}
	}
	return last, err
}

// checkReplace returns nil if a create may replace the row u. That is so if it has an earlier ID of the session. A call of
// register may also replace a row with the current ID, once, so that it can be repeated.
func (s *Session) checkReplace(ctx context.Context, key string, u *kv.Update) error {
	owner, exists := s.tables.OwnerOf(u), &kv.ExistsError{Key: key, Current: u.Version}
	s.mu.Lock()
	defer s.mu.Unlock()
	c, r := s.callOf(ctx), s.rows[key]
	unrecorded := s.writing[key] > 1 && u.Version != r.wrote // it may be from a create of this call that awaits its reply
	isRepeat := c != nil && r.by != c && !unrecorded && r.state != rowHeld
	switch {
	case owner == s.currentID() && !isRepeat:
		return &ownedError{exists: exists, own: true}
	case slices.Contains(s.ids, owner):
		return nil
	}
	if c != nil && r.state != rowOwned { // the next check reports the loss of one that it owned
		s.rows[key] = row{state: rowWanted, seen: u.Version, seenAt: time.Now(), during: c}
	}
	if !IsSession(owner) {
		return exists
	}
	return &ownedError{exists: exists, owner: owner}
}
