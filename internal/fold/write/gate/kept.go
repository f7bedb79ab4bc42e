package gate

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/runtime/kv"
)

// This file makes the conditions of a write hold for kept rows: those that the bucket has evicted, and that nodes still
// serve. internal/kv/bucket/kept.go explains why a node's row can be trusted.
//
// An update or a delete is first sent as it is, so it costs no more while the bucket has the row. If the server finds
// the row gone, and a node keeps it at the expected revision, it is sent again on condition of what the key has now.
//
// A create would succeed on a kept row, or on a bucket that has lost the row. So if a node may have one, the create is
// first sent with a condition that can't hold. Unlike a read, that checks the fence and the batch's earlier operations
// first. Usually the bucket has the row too, and the create gets the refusal that it would have got anyway.

// Keeper knows the rows that nodes have. It is the writer's own node, or [AskedNodes]. It is safe for concurrent use.
type Keeper interface {
	// Stakes returns the keys of the operations whose conditions a node's row may decide. It leaves out all but the
	// creates, unless the bucket has refused the operations.
	Stakes(ctx context.Context, ops []kv.BatchOp, isRefused bool) (map[string]Stake, error)
	// MayEvict reports whether a marker may be that of an eviction.
	MayEvict(ctx context.Context) bool
	// Find returns the kept rows of some keys, which were read from the bucket after a time.
	Find(ctx context.Context, reads []KeyRead, began time.Time) (map[string]*KeptRow, error)
	// Serves reports whether a result of Find is still the node's row, as far as that is known without a request.
	Serves(row *KeptRow) bool
}

// Stake says what a node may have at a key.
type Stake struct {
	// MayBeKept is true if the bucket may have evicted the node's row.
	MayBeKept bool
	// Lasting is the revision of the node's row if a healthy bucket has a message for its key, and otherwise 0.
	// UnixNano is then that row's time.
	Lasting  uint64
	UnixNano int64
}

// KeyRead is a key's last message, which is zero if it has none, and its stake from before that was read.
type KeyRead struct {
	Key  string
	Last *kv.Update
	Stake
}

// KeptRow is a kept row with what a write needs to replace it.
type KeptRow struct {
	kv.Entry
	// Marker is the version of the key's age-out marker, or unknown if it has no message.
	Marker kv.Version
	// Read is a time before the key was read. Once MaxAge has passed, a rival's write may have come and gone.
	Read   time.Time
	MaxAge time.Duration
}

// IsLate reports whether too little time is left to write the row.
func (r *KeptRow) IsLate() bool { return r.MaxAge > 0 && time.Since(r.Read) >= r.MaxAge/2 }

// FindKept returns the kept row of a key whose last message was read after a time, or nil. k may be nil.
func FindKept(ctx context.Context, k Keeper, key string, last *kv.Update, began time.Time) (*KeptRow, error) {
	if k == nil || !bucket.LeavesRow(last.Op) {
		return nil, nil
	}
	rows, err := k.Find(ctx, []KeyRead{{Key: key, Last: last}}, began)
	return rows[key], err
}

// keptAttempts limits how often a write is sent. After the second time, each needs another change of its keys.
const keptAttempts = 8

// keptWrite is the state of one write.
type keptWrite struct {
	*Gate
	ops []kv.BatchOp
	// isSentOnce is true if the write gets no refusal, so that its rows must be looked up first.
	isSentOnce bool

	stakes map[string]Stake
	// marker is that of a delete which has replaced the only lasting row in the bucket, or unknown.
	marker kv.Version
	// rows has the keys that were looked up.
	rows map[string]found
}

// found is what a key holds. row is nil unless it is a kept row. value is the version of the bucket's value, if any.
type found struct {
	row   *KeptRow
	value kv.Version
}

func (k *keptWrite) run(ctx context.Context, send sendOps) (kv.Version, error) {
	if k.Keeper == nil {
		return send(ctx, k.ops)
	}
	if err := k.prepare(ctx); err != nil {
		return kv.Version{}, err
	}

	for range keptAttempts {
		sent, deadline := k.translate()
		version, err := sendBy(ctx, deadline, send, sent)
		conflict, ok := errors.AsType[*kv.ConflictError](err)
		if !ok {
			return version, err
		}
		if err := k.resolve(ctx, sent, conflict, err); err != nil {
			return kv.Version{}, err
		}
	}
	return kv.Version{}, bucket.NotWritten(fmt.Errorf("the bucket evicted rows during all %d attempts", keptAttempts))
}

// prepare sets the stakes of the creates. It looks the rows up at once if a refusal is certain, or of no use.
func (k *keptWrite) prepare(ctx context.Context) (err error) {
	if k.stakes, err = k.Keeper.Stakes(ctx, k.ops, false); err != nil {
		return err
	}
	mustLookUp := k.isSentOnce && len(k.stakes) > 0
	for i := 0; k.IsEvicted != nil && i < len(k.ops); i++ {
		if op := &k.ops[i]; !op.At.IsUnknown() && k.IsEvicted(op.Key) {
			if k.stakes == nil {
				k.stakes = map[string]Stake{}
			}
			k.stakes[op.Key], mustLookUp = Stake{MayBeKept: true}, true
		}
	}
	if !mustLookUp {
		return nil
	}
	return k.lookUp(ctx)
}

func sendBy(ctx context.Context, deadline time.Time, send sendOps, ops []kv.BatchOp) (kv.Version, error) {
	if deadline.IsZero() {
		return send(ctx, ops)
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	return send(ctx, ops)
}

// translate returns the operations to send, and the time by which they must arrive, or zero.
func (k *keptWrite) translate() (ops []kv.BatchOp, deadline time.Time) {
	if len(k.rows)+len(k.stakes) == 0 {
		return k.ops, deadline
	}

	ops = slices.Clone(k.ops)
	for i := range ops {
		op := &ops[i]
		stake, hasStake := k.stakes[op.Key]
		held, isLookedUp := k.rows[op.Key]

		switch row := held.row; {
		case isLookedUp && held == found{}:
		case bucket.ExpectsNoRow(op) && hasStake:
			op.Kind, op.At = kv.BatchUpdate, bucket.NeverMatches()
			if stake.Lasting != 0 && !k.marker.IsUnknown() {
				op.At = k.marker
			}
		case row != nil && row.Version == op.At && !row.IsLate() && k.Keeper.Serves(row):
			op.At = bucket.WhileEvicted(op.Kind, row.Marker)
			if row.MaxAge > 0 {
				deadline = row.Read.Add(row.MaxAge) // all rows are from one lookup
			}
		}
	}
	return ops, deadline
}

// resolve returns the caller's error for a refusal of the operations sent, or nil if they are to be sent again.
func (k *keptWrite) resolve(ctx context.Context, sent []kv.BatchOp, c *kv.ConflictError, refusal error) (err error) {
	i := slices.IndexFunc(k.ops, func(op kv.BatchOp) bool { return op.Key == c.Key })
	if i < 0 {
		return refusal
	}
	op := &k.ops[i]
	isTranslated := sent[i].At != op.At

	switch {
	case sent[i].At == kv.NoMessage() && c.Expected == kv.NoMessage():
		return &kv.UnsupportedError{
			Op: "delete", Setting: "kv.NoMessage", Advice: "delete the row without At",
			Detail: fmt.Sprintf("key %q is evicted, and a %T can't delete it conditionally", op.Key, k.Bucket),
		}
	case isTranslated && !c.Gone && c.Current != op.At:
		return conflictAt(i, op, c.Current, refusal)
	case isTranslated:
	case !c.Gone, !c.Current.IsUnknown() && !k.Keeper.MayEvict(ctx):
		return refusal
	}

	if k.stakes, err = k.Keeper.Stakes(ctx, k.ops, true); err != nil {
		return err
	}
	if _, hasStake := k.stakes[op.Key]; !hasStake && !isTranslated {
		return refusal
	}
	if isTranslated && k.noteMarker(op.Key, c.Current) {
		return nil
	}
	if err := k.lookUp(ctx); err != nil {
		return err
	}

	switch held := k.rows[op.Key]; {
	case held.row != nil && held.row.Version != op.At && op.Kind == kv.BatchCreate:
		return keptRowError{conflictAt(i, op, held.row.Version, refusal)}
	case held.row != nil && held.row.Version != op.At:
		return conflictAt(i, op, held.row.Version, refusal)
	case held.row != nil, isTranslated:
		return nil
	case held.value.Seq() > op.At.Seq():
		return conflictAt(i, op, held.value, refusal)
	}
	return refusal
}

// noteMarker reports whether a create may expect the marker that has refused it. That is so if the row was deleted a
// moment ago, and no kept row can outlast the marker. Several rows need lookUp, since a refusal names only one.
func (k *keptWrite) noteMarker(key string, marker kv.Version) bool {
	own := k.stakes[key]
	if own.Lasting == 0 || own.MayBeKept || marker.Seq() <= own.Lasting || !k.marker.IsUnknown() {
		return false
	}
	for other, stake := range k.stakes {
		if stake.Lasting != 0 && other != key {
			return false
		}
	}
	k.marker = marker
	return true
}

// lookUp fills rows for all keys with a stake, since a refusal names only the first.
func (k *keptWrite) lookUp(ctx context.Context) error {
	began := time.Now()
	reads := make([]KeyRead, 0, len(k.stakes))
	for i := range k.ops {
		if stake, hasStake := k.stakes[k.ops[i].Key]; hasStake {
			reads = append(reads, KeyRead{Key: k.ops[i].Key, Stake: stake})
		}
	}
	group, readCtx := errgroup.WithContext(ctx)
	group.SetLimit(oldReads)
	for i := range reads {
		group.Go(func() (err error) {
			reads[i].Last, err = k.readLast(readCtx, reads[i].Key)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return bucket.NotWritten(err)
	}

	kept, err := k.Keeper.Find(ctx, reads, began)
	k.rows = make(map[string]found, len(reads))
	for _, r := range reads {
		held := found{row: kept[r.Key]}
		if r.Last.Op == kv.OpPut {
			held.value = r.Last.Version
		}
		k.rows[r.Key] = held
	}
	return err
}

// readLast is admission.lastMessage without a confirmation, since the write's condition exposes a stale read.
func (g *Gate) readLast(ctx context.Context, key string) (*kv.Update, error) {
	origin, err := bulk.OriginOf(ctx, g.Bucket)
	if err != nil {
		return nil, err
	}
	last, err := bucket.LastMessage(ctx, origin, key)
	return &last.Update, err
}

// conflictAt returns the error of operation i, whose row has another version than it expects.
func conflictAt(i int, op *kv.BatchOp, current kv.Version, refusal error) error {
	var err error = &kv.ConflictError{Key: op.Key, Expected: op.At, Current: current}
	if op.Kind == kv.BatchCreate {
		err = &kv.ExistsError{Key: op.Key, Current: current}
	}
	if errors.As(refusal, new(*kv.BatchError)) {
		return &kv.BatchError{Index: i, Key: op.Key, Err: err}
	}
	return err
}

// keptRowError is the conflict of a create with a kept row.
type keptRowError struct{ error }

func (e keptRowError) Error() string {
	return e.error.Error() + "; the bucket has evicted the row, and nodes keep it unless its table has ON_AGE_OUT_DROP"
}

func (e keptRowError) Unwrap() error { return e.error }

// Hint returns advice for the operator.
func (keptRowError) Hint() string {
	return "if rows should end when they expire, set on_age_out: ON_AGE_OUT_DROP on the table"
}

// UnconfirmedError refuses a write that depends on a kept row which may be stale.
type UnconfirmedError struct {
	// Dir is the directory of the writer's store, or empty.
	Key, Dir string
}

func (e *UnconfirmedError) Error() string {
	return fmt.Sprintf("%v: the bucket has evicted key %q, and the node may have missed a change of it",
		kv.ErrNotWritten, e.Key)
}

func (e *UnconfirmedError) Unwrap() error { return kv.ErrNotWritten }

// Hint returns advice for the operator.
func (e *UnconfirmedError) Hint() string {
	dir := `"$STORE"`
	if abs, err := filepath.Abs(e.Dir); e.Dir != "" && err == nil {
		dir = shell.Words(abs)
	}
	return "the row is unconfirmed until the node gets a peer's rows; retry later or on another node, " +
		"or replace the row with Put, or with Delete without At; if all nodes may have missed writes, " +
		"`fold confirm " + dir + " --yes` declares that store's rows correct"
}
