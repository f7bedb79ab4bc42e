package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// This file runs a transaction until its reads hold. transactread.go has the reads, and the conditions that they set.

// ErrInTransaction matches the error of a read other than GetIn, or of a write outside the batch, that has the context
// of a running function of [Transact] on the same bucket.
var ErrInTransaction = gate.ErrInTransaction

var (
	errCommitInTransaction = errors.New("commit batch: Transact commits its batch when the function returns nil")
	errNoTransaction       = errors.New("GetIn needs the batch of a running function of Transact")
	errReplacesPurge       = errors.New("the transaction has purged the row, and this write would drop the purge; " +
		"write it after the transaction")
	// errStale ends an attempt that has read a row which has changed since.
	errStale = errors.New("a row has changed since it was read")
)

// transactPatience limits how long Transact retries. It equals a write's wait for NATS.
const transactPatience = 30 * time.Second

// Transact calls f, and stores the writes that f has added to its batch, if no row that f has read with GetIn has
// changed. Otherwise it calls f again, with a new batch. So transactions are serializable over the keys that they read,
// and f must have no other effects. After 30 s of that, or when ctx ends between two calls, the error matches
// [kv.ErrConflict].
//
// If f returns an error, nothing is written. Transact returns that error, or nil for a transaction without writes, once
// it has confirmed that all rows were as f saw them at one moment. Its other errors are those of [Batch.Commit]. After
// [ErrOutcomeUnknown], f is never called again.
//
// A row that f has read and writes keeps its deadline and its unknown members, as in Mutate. A key may be written again
// only if GetIn has read it since its last write.
//
// The server can check only single keys. So with f's context, the bucket's other reads and writes fail with
// [ErrInTransaction].
func Transact(ctx context.Context, b Bucket, f func(context.Context, *Batch) error) error {
	if b == nil || f == nil {
		return errors.New("transact: it needs a bucket and a function")
	}
	if err := gate.CheckOutsideTransaction(ctx, b); err != nil {
		return fmt.Errorf("transact: %w", err)
	}

	patient, giveUp := context.WithCancel(ctx)
	defer giveUp()
	defer time.AfterFunc(transactPatience, giveUp).Stop()
	turns := bucket.NewTurnSet()
	defer turns.Leave()
	began := time.Now()
	tx := new(transaction)
	for lost := 0; ; lost++ {
		tx = &transaction{turns: turns, patient: patient, batch: NewBatch(b), lost: lost, early: tx.reread}
		tx.batch.tx = tx
		err := tx.attempt(ctx, f)
		if err == errStale {
			if err = tx.prepareRepeat(ctx); err == nil {
				continue
			}
		}

		turns.Leave() // a hook may use the rows while this call waits for it
		if err == nil && tx.batch.committed {
			err = tx.batch.await(ctx)
		}
		if tx.declined != nil && tx.isConfirmed {
			return tx.declined
		}
		return tx.batch.finishCommit(ctx, began, err)
	}
}

// transaction is one attempt of Transact. hasRead, hasSeenWrite and editFor allow a nil receiver.
type transaction struct {
	batch *Batch
	// turns is shared by all attempts. A retry holds the turns of all rows that the previous attempt has read.
	turns *bucket.TurnSet
	// patient ends when the call may wait no longer for a turn. lost counts the earlier attempts.
	patient context.Context
	lost    int

	// reads has the rows of GetIn, in order, and byKey the same by their NATS keys.
	reads []*txRead
	byKey map[string]*txRead
	// reread has the rows that were read again after a wait for their turns. early is the previous attempt's reread.
	reread, early map[string]*txRead

	isRunning bool
	// failure is the first error of a read from the bucket.
	failure error
	// declined is the function's error. isConfirmed is true if it is the result.
	declined    error
	isConfirmed bool
	// changed is the key that has ended the attempt.
	changed string
}

// attempt returns errStale if the function is to be called again.
func (tx *transaction) attempt(ctx context.Context, f func(context.Context, *Batch) error) error {
	tx.call(ctx, f)
	b := tx.batch
	switch {
	case tx.failure != nil: // the function may have taken the row for absent
		tx.isConfirmed = errors.Is(tx.declined, tx.failure)
		return tx.failure
	case tx.declined != nil:
		err := tx.confirm(ctx)
		tx.isConfirmed = err == nil
		return err
	case b.count == 0 || len(b.errs) > 0:
		return tx.ifConfirmed(ctx, b.send(ctx))
	}

	if err := tx.takeTurns(ctx); err != nil {
		return err
	}
	deadline, err := tx.addChecks(ctx)
	if err != nil {
		return err
	}
	sendCtx := ctx
	if !deadline.IsZero() {
		var cancel context.CancelFunc
		sendCtx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}

	err = b.send(sendCtx)
	switch key := conflictingKey(err); {
	case err == nil && b.last != 0:
		return nil
	case isAboutTheBucket(err):
		return err
	case tx.hasRead(key):
		return tx.stale(key)
	}
	// The sessions have left all writes out, or the writes are refused. Either may be due to a stale read.
	return tx.ifConfirmed(ctx, err)
}

func (tx *transaction) stale(key string) error {
	tx.changed = key
	return errStale
}

// call runs the function.
func (tx *transaction) call(ctx context.Context, f func(context.Context, *Batch) error) {
	ctx, end := gate.BeginTransaction(ctx, tx.batch.bucket)
	defer end()
	tx.isRunning = true
	tx.turns.Call(func() { tx.declined = f(ctx, tx.batch) })
	tx.isRunning = false
}

// ifConfirmed returns the result of the attempt, which may be nil, if the reads were current.
func (tx *transaction) ifConfirmed(ctx context.Context, result error) error {
	if err := tx.confirm(ctx); err != nil {
		return err
	}
	return result
}

// isAboutTheBucket reports whether an error of a commit would be the same after other reads.
func isAboutTheBucket(err error) bool {
	causes := []error{ErrOutcomeUnknown, ErrNotWritten, ErrFencedOut, kv.ErrUnsupported}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// conflictingKey returns the key whose condition has failed, or "".
func conflictingKey(err error) string {
	if check, ok := errors.AsType[*kv.CheckError](err); ok {
		return check.Key
	}
	if failed, ok := errors.AsType[*BatchError](err); ok && errors.Is(failed, kv.ErrConflict) {
		return failed.Key
	}
	return ""
}

// takeTurns waits for the other callers of the rows. It returns errStale if one of them has changed a row.
//
// A first attempt takes no turn on a row that it only reads, since any number of callers may share that.
func (tx *transaction) takeTurns(ctx context.Context) error {
	var keys []string
	for _, r := range tx.reads {
		if r.isBound || tx.lost > 0 {
			keys = append(keys, r.key)
		}
	}
	used, err := tx.take(ctx, keys, tx.lost)
	if err != nil {
		return err
	}
	return tx.readAgain(ctx, used)
}

// take is bucket.TurnSet.Take for a call that has lost some races.
func (tx *transaction) take(ctx context.Context, keys []string, lost int) (used []string, err error) {
	used, err = tx.turns.Take(tx.patient, keys)
	switch {
	case err == nil:
		return used, nil
	case ctx.Err() != nil, tx.patient.Err() == nil:
	case lost > 0:
		return nil, &lostRacesError{races: lost, key: cmp.Or(tx.changed, keys[0])}
	default:
		err = context.DeadlineExceeded
	}
	return nil, fmt.Errorf("transact: wait for the other callers of a row: %w", classified(err))
}

// prepareRepeat returns nil once the function may be called again.
func (tx *transaction) prepareRepeat(ctx context.Context) error {
	err := ctx.Err()
	switch changed := tx.byKey[tx.changed]; {
	case err != nil, tx.reread != nil: // the rival is a caller that this one has just waited for
	case changed.isLikely: // there may be no rival
		changed.w.noteMiss()
	default:
		tx.turns.Lost(tx.changed)
		err = bucket.Pause(ctx, tx.lost)
	}
	if err != nil || tx.patient.Err() != nil {
		return &lostRacesError{races: tx.lost + 1, key: tx.changed, cause: cmp.Or(err, ctx.Err())}
	}

	keys := make([]string, len(tx.reads))
	for i, r := range tx.reads {
		keys[i] = r.key
	}
	used, err := tx.take(ctx, keys, tx.lost+1)
	if err != nil {
		return err
	}
	for _, key := range used {
		delete(tx.reread, key)
	}

	// The next attempt probably reads the same rows, and would wait for each in turn. It also reports a failed read.
	unread := slices.DeleteFunc(keys, func(key string) bool { return tx.reread[key] != nil })
	if len(unread) < 2 {
		return nil
	}
	if again, err := tx.readAll(ctx, unread); err == nil {
		tx.passOn(again)
	}
	return nil
}

// lostRacesError ends a transaction whose rows keep changing. cause is the context's error, or nil.
type lostRacesError struct {
	races int
	key   string
	cause error
}

func (e *lostRacesError) Error() string {
	text := fmt.Sprintf("transact: lost %d races, the last one for key %q", e.races, e.key)
	if e.cause != nil {
		text += ": " + e.cause.Error()
	}
	return text
}

func (e *lostRacesError) Is(target error) bool { return target == kv.ErrConflict }

func (e *lostRacesError) Unwrap() error { return e.cause }

// Hint returns advice for the programmer.
func (*lostRacesError) Hint() string {
	return "nothing was written; keep the function short, and have fewer processes write the rows that it reads"
}
