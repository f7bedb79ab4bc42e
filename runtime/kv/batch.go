package kv

import (
	"context"
	"errors"
	"fmt"
)

// MaxBatch is the server's default limit on the number of operations in a batch.
const MaxBatch = 1000

// BatchKind is the type of a batch operation.
type BatchKind uint8

const (
	// BatchPut writes the value unconditionally.
	BatchPut BatchKind = iota + 1
	// BatchCreate writes the value, or fails with an *ExistsError if the key has one.
	BatchCreate
	// BatchUpdate writes the value, or fails with a *ConflictError if the key's version is not At.
	BatchUpdate
	// BatchDelete removes the key, as Writer.Delete does.
	BatchDelete
)

// BatchOp is one operation of a batch.
type BatchOp struct {
	Kind BatchKind
	Key  string
	// Value is the value to write. It is not retained or modified.
	Value []byte
	// At is the expected version. If it is unknown, an update expects a key that was never written, and a delete is
	// unconditional. A delete can also expect [NoMessage].
	At Version
	// Put holds the write options. It must be zero for a delete.
	Put PutOptions
	// Purge makes a delete remove the key's history too.
	Purge bool
	// Loose lets a revert undo the operation without the rest of its batch, and the rest without it.
	Loose bool
}

// Batch is a set of writes that are applied atomically. A key may appear only once.
type Batch struct {
	Ops []BatchOp
	// Match, if not nil, is the expected last revision of the whole log, 0 for a log that never held a message. A
	// mismatch fails the batch with a *MatchError.
	Match *uint64
	// Fence, if not 0, is the expected revision of the fence record. A mismatch fails the batch with a
	// *FenceMovedError, which takes precedence over other conflicts. It requires a Fencer. Operations must not set a
	// fence of their own.
	Fence uint64
	// Checks are conditions on keys, as they are before the operations. One that does not hold fails the batch with a
	// *CheckError. They require a Checker, and each counts towards the size of the batch.
	Checks []Check
}

// Bound returns the number of rows that a revert must undo together.
func (b Batch) Bound() (rows int) {
	for i := range b.Ops {
		if op := &b.Ops[i]; !op.Loose && !Reserved(op.Key) {
			rows++
		}
	}
	return rows
}

// Check is a condition of a batch on a key that it need not write.
type Check struct {
	Key string
	// At is the expected version of the key's last message, which may be a delete marker. It is unknown for no message.
	At Version
}

// Checker is an optional interface of a Batcher. Transactions need it.
type Checker interface {
	// HasChecks reports whether WriteBatch honours Batch.Checks.
	HasChecks() bool
}

// CheckError is returned for a batch with a Check that does not hold. Nothing was written. It matches ErrConflict.
type CheckError struct {
	Check
	// Current is the version of the key's last message, or unknown if it has none.
	Current Version
}

func (e *CheckError) Error() string {
	return fmt.Sprintf("key %q was read at revision %d, and is now at %d", e.Key, e.At.Seq(), e.Current.Seq())
}

func (e *CheckError) Is(target error) bool { return target == ErrConflict }

// Batcher is an optional interface of a Bucket that supports atomic batches.
type Batcher interface {
	// WriteBatch writes all operations or none, in order and at consecutive revisions, and returns the last revision. A
	// watch may deliver a batch in several parts; see Update.BatchSeq.
	//
	// A *BatchError identifies the operation that failed. After an error nothing was written, unless it matches
	// ErrOutcomeUnknown. A batch without operations writes nothing, and checks nothing.
	WriteBatch(ctx context.Context, b Batch) (Version, error)
}

// ErrBatchAbandoned means that the server dropped an incomplete batch because of a timeout, a lost message or a leader
// change. Nothing was written.
var ErrBatchAbandoned = errors.New("batch abandoned by the server")

// Validate returns a *BatchError if an operation is invalid or a key appears twice, and a *KeyError for a check.
func (b Batch) Validate() error {
	at := make(map[string]int, len(b.Ops))
	for i := range b.Ops {
		op := &b.Ops[i]
		err := op.validate()
		if first, twice := at[op.Key]; err == nil && twice {
			err = &DuplicateKeyError{Key: op.Key, First: first, Second: i}
		}
		if err != nil {
			return &BatchError{Index: i, Key: op.Key, Err: err}
		}
		at[op.Key] = i
	}
	for _, c := range b.Checks {
		if err := WritableKey(c.Key); err != nil {
			return fmt.Errorf("check a key: %w", err)
		}
	}
	return nil
}

// ValidateKey returns a *KeyError unless the operation may write its key. A delete at a revision needs only a
// [RemovableKey], since it is stored only if the bucket has that key. Any other operation needs a [WritableKey].
func (o *BatchOp) ValidateKey() error {
	if o.Kind == BatchDelete && o.At.Seq() != 0 && o.At != NoMessage() {
		return RemovableKey(o.Key)
	}
	return WritableKey(o.Key)
}

func (o *BatchOp) validate() error {
	if err := o.ValidateKey(); err != nil {
		return err
	}
	if o.Put.Fence != 0 {
		return errors.New("a fence must be set on the batch, not on an operation")
	}
	switch o.Kind {
	case BatchPut, BatchCreate, BatchUpdate:
		if o.Purge {
			return errors.New("only a delete can set Purge")
		}
	case BatchDelete:
		if o.Value != nil || o.Put != (PutOptions{}) {
			return errors.New("a delete cannot have a value or put options")
		}
	default:
		return fmt.Errorf("unknown operation kind %d", o.Kind)
	}
	return nil
}

// BatchError identifies the operation that made a batch fail. Nothing was written.
type BatchError struct {
	// Index is the operation's index in Batch.Ops.
	Index int
	// Key is the operation's key, or "" if it has no valid one.
	Key string
	// Err is the cause, such as an *ExistsError or a *ConflictError.
	Err error
}

func (e *BatchError) Error() string {
	if e.Key == "" {
		return fmt.Sprintf("operation %d: %v", e.Index, e.Err)
	}
	return fmt.Sprintf("operation %d on key %q: %v", e.Index, e.Key, e.Err)
}

func (e *BatchError) Unwrap() error { return e.Err }

// DuplicateKeyError is returned for a batch that writes a key twice.
type DuplicateKeyError struct {
	Key string
	// First and Second are indexes into Batch.Ops.
	First, Second int
}

func (e *DuplicateKeyError) Error() string {
	return fmt.Sprintf("key %q is written by operation %d already; a batch writes each key once", e.Key, e.First)
}

// BatchSizeError is returned for a batch that exceeds the server's limit. Nothing was written.
type BatchSizeError struct {
	// Ops is the number of operations. Limit is the maximum, or 0 if the server did not report it.
	Ops, Limit int
}

func (e *BatchSizeError) Error() string {
	if e.Limit == 0 {
		return fmt.Sprintf("batch of %d operations exceeds the server's limit", e.Ops)
	}
	return fmt.Sprintf("batch of %d operations: at most %d", e.Ops, e.Limit)
}

// Hint returns advice for the operator.
func (e *BatchSizeError) Hint() string {
	return "split the batch if it need not be atomic, or raise the server's limit (jetstream { limits { batch { max_msgs } } }) and the bucket's BucketConfig.MaxBatch with it"
}

// MatchError is returned if the log's last revision differs from Batch.Match. Nothing was written.
type MatchError struct {
	Bucket string
	// Want is the expected revision. Got is the last revision, read from the leader after the failure.
	Want, Got uint64
}

func (e *MatchError) Error() string {
	return fmt.Sprintf("bucket %q: batch expected last revision %d, the bucket is at %d", e.Bucket, e.Want, e.Got)
}

func (e *MatchError) Is(target error) bool { return target == ErrConflict }

// Hint returns advice for the operator.
func (e *MatchError) Hint() string {
	return "read the newer writes and try again; in a fenced bucket no row may have changed, because a locked-out writer's rejected write also advances the revision"
}
