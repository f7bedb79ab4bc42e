package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// Record is one record of a stream.
type Record[E proto.Message] struct {
	// Value is the decoded body. In a projection's apply it is valid until that returns.
	Value E
	// SeqNum is the record's number, from 0. The rows that it writes get revision SeqNum+1.
	SeqNum uint64
	// Time is the server's time of the append, in UTC. It is the same on every node. When [Decide] tries a record that is
	// not appended yet, it is a guess.
	Time time.Time

	headers string
}

// Header returns the first value of the named header, or false if there is none.
func (r Record[E]) Header(name string) (string, bool) { return projection.Header(r.headers, name) }

// RecordOf returns the record for an entry of a [StreamLog]. It is for package foldstream.
func RecordOf[E proto.Message](e *RawEntry, value E) Record[E] {
	return Record[E]{Value: value, SeqNum: e.Version.Seq() - 1, Time: e.Time().UTC(), headers: e.Key}
}

// RejectRecord returns the error with which apply refuses its record. The record's writes are undone. It is then set
// aside as a Rejection with code Hook and reason err, or stops the projection if the stream has ON_REJECT_HALT. The error
// may be wrapped.
func RejectRecord(err error) error { return &rejectedRecord{Rejection{Code: Hook, Err: err}} }

type rejectedRecord struct{ Rejection }

// ApplyError reports the record at which a projection's apply failed or panicked, or that was rejected under
// ON_REJECT_HALT. In that case Err is a [*Rejection]. [Decide] returns one for a record that it has therefore not appended.
type ApplyError struct {
	Stream string
	SeqNum uint64
	// Panicked is true if Err holds a panic's value and stack.
	Panicked bool
	Err      error

	final bool // a retry would not help
	tried bool // by Decide, so the record is not in the stream
}

func (e *ApplyError) Error() string {
	return fmt.Sprintf("apply record %d of %s: %v", e.SeqNum, e.Stream, e.Err)
}

func (e *ApplyError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *ApplyError) Hint() string {
	if e.tried {
		return "the record was not appended, and the projection goes on; check the request before deciding, or correct apply"
	}
	return "reads still serve the rows up to the cursor; correct apply and restart; " +
		"to set the record aside, return fold.RejectRecord, in a stream without ON_REJECT_HALT"
}

func isFinal(err error) bool {
	e, ok := errors.AsType[*ApplyError](err)
	return ok && e.final || isFatal(err) || errors.Is(err, store.ErrPoisoned) || errors.Is(err, store.ErrClosed)
}

// RebuildError stops a projection whose rows can't go on with the stream and can't be rebuilt. It matches
// [ErrRepairRefused] and its cause: [ErrCursorExpired] for a trimmed stream without a usable artifact, [ErrLogReplaced],
// [ErrLogRewound], or an [*ApplyError]. Its fields are:
//
//	Stream, Version string
//	First, Tail     uint64 // the numbers of the stream's oldest record and of its next
//	Err             error  // the cause
//
// *RebuildError has the methods Error, Hint and Unwrap.
type RebuildError = projection.RebuildError

// applyFunc is a projection's apply, bound to one Tx.
type applyFunc func(record *kv.Update, value proto.Message) error

// applyLock keeps calls of apply from overlapping.
type applyLock chan struct{}

func (l applyLock) lock(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l applyLock) unlock() { <-l }

// recordApplier decodes records and calls apply with them. It is for one goroutine at a time.
type recordApplier struct {
	applyLock
	stream  string
	codec   *rowcodec.Stream
	value   proto.Message // reused for each record
	tx      Tx
	apply   applyFunc
	logger  *slog.Logger
	unknown map[string]bool // the names that were logged
	release *projection.Release
	unread  projection.Unread // of the records since it was last reset
}

func (b *ProjectionBuilder) newApplier(f *Fold, lock applyLock, cacheBytes int) *recordApplier {
	a := &recordApplier{
		applyLock: lock, stream: f.bucket, codec: b.codec, value: b.codec.Message.New().Interface(), logger: f.sink.log, unknown: map[string]bool{},
		tx: Tx{rows: projection.NewRows(f.store, cacheBytes), tables: f.sink.tables}, release: b.release,
	}
	a.tx.rows.ReadsRejected = f.sink.rejectedForPattern()
	a.apply = b.bind(&a.tx)
	return a
}

// run applies a record for which Rows.Begin was called. If it returns a rejection, the record has no effect and is to be set
// aside. final means that a retry would fail too.
func (a *recordApplier) run(u *kv.Update) (_ *Rejection, final bool, err error) {
	a.tx.refused = nil
	a.tx.secrets = nil
	unknown, err := a.codec.DecodeKnown(u.Value, a.value)
	words := a.unknownWords(u.Value, unknown, err)
	typeChange := a.release.Words.FirstTypeChange(words)
	if a.firstSeen(typeChange) {
		a.logger.Warn("fold: ignoring a field of a record whose type has changed, so rows may be wrong", "record", u.Version.Seq()-1,
			"part", typeChange, "hint", projection.TypeChangeHint)
	}
	if err != nil {
		err = &rejectedRecord{Rejection{Code: ValueDecode, Err: err}}
	} else {
		err = a.apply(u, a.value)
		switch {
		case a.tx.rows.Err() != nil:
			return nil, false, a.tx.rows.Err()
		case err == nil && a.tx.refused != nil:
			return nil, true, a.tx.refused
		case err == nil:
			rej := a.notUnderstood(u, unknown, typeChange)
			a.unread.Add(u.Version.Seq(), words, a.tx.rows.Wrote(), rej != nil)
			return rej, false, nil
		}
	}
	rejected, ok := errors.AsType[*rejectedRecord](err)
	if !ok {
		return nil, false, a.scrub(err)
	}
	rej := &Rejection{Code: rejected.Code, Revision: u.Version.Seq(), Err: a.scrub(rejected.Err)}
	if a.codec.Schema.Halts {
		return nil, true, rej
	}
	a.tx.rows.Rollback()
	a.unread.Add(rej.Revision, words, false, rej.Code == ValueDecode)
	return rej, false, nil
}

// unknownWords returns what the schema lacks of a record. unknown and err are from DecodeKnown.
func (a *recordApplier) unknownWords(body []byte, unknown string, err error) []vocabulary.Unknown {
	binary := a.codec.Schema.Codec == foldv1.Codec_CODEC_PROTO
	if binary && err == nil || unknown != "" {
		return a.release.Words.Unknown(body)
	}
	return nil
}

// maxUnknownNames limits the warnings about names that the schema lacks.
const maxUnknownNames = 16

// firstSeen reports whether a part of a record is yet to be logged, and notes it.
func (a *recordApplier) firstSeen(part string) bool {
	if part == "" || a.unknown[part] || len(a.unknown) >= maxUnknownNames {
		return false
	}
	a.unknown[part] = true
	return true
}

// notUnderstood logs what the schema lacks of a record that was applied. It returns a rejection if that is its kind of event
// and apply has written nothing. So setting the record aside changes no row, and stops no node.
func (a *recordApplier) notUnderstood(u *kv.Update, unknown, typeChange string) *Rejection {
	lacksEvent := false
	if !a.tx.rows.Wrote() {
		unknown, lacksEvent = a.codec.LacksEvent(a.value, unknown)
	}
	if typeChange != "" { // run has logged it
		unknown = typeChange
	} else if a.firstSeen(unknown) {
		a.logger.Warn("fold: ignoring a part of a record that is not in the schema", "record", u.Version.Seq()-1, "part", unknown,
			"hint", "if it was renamed, restore the old name or set it as json_name; if it is new, upgrade this node")
	}
	if !lacksEvent {
		return nil
	}
	return &Rejection{Code: ValueDecode, Revision: u.Version.Seq(), Err: fmt.Errorf("the event is not in the schema: %s", unknown)}
}

// recordSink is the follower.Handler of a projection. It turns the records of a flush into updates of rows, and passes
// those to the tableSink as if a bucket had delivered them.
type recordSink struct {
	*tableSink
	*recordApplier
	counts  *sinkStats   // for the records that are set aside; in a rebuild, those of the projection
	created atomic.Int64 // the stream's creation time, as of the last watch
	// rebuilder is nil in a rebuild or a replay, whose rows are not served.
	rebuilder *projection.Rebuilder

	rows [1]*follower.Batch // the updates of the flush in progress
	recordFlush
}

// recordFlush is the progress of a flush, which a retry goes on from.
type recordFlush struct {
	began    time.Time
	applied  uint64    // records since the last commit
	done     int       // how many records of the current batches are applied
	last     kv.Sample // of those
	setAside []*Rejection
	stored   int // how many of them are committed
	early    earlyStage
	derived  bool // the updates are complete
	rebuilt  bool // they are from a rebuild
}

// earlyStage is the next step of a commit in the middle of a flush.
type earlyStage uint8

const (
	earlyNone earlyStage = iota
	earlyHooks
	earlyCommit
)

// A flush is not extended past either limit.
const (
	extendFor      = 5 * time.Second
	extendSetAside = 4096
)

// Parse does nothing: the meaning of a record depends on those before it.
func (k *recordSink) Parse(*follower.Batch, int) {}

// Derive applies the records.
func (k *recordSink) Derive(ctx context.Context, batches []*follower.Batch, mayExtend bool) (extend bool, err error) {
	if k.derived {
		return false, nil
	}
	rows := k.rows[0]
	k.began = cmp.Or(k.began, time.Now())
	if k.rebuilt = len(batches) > 0 && batches[0].Injected(); k.rebuilt { // these are rows already
		k.tx.rows.Reset()
		rows.Updates = append(rows.Updates, batches[0].Updates...)
	} else if err := k.applyAll(ctx, batches); err != nil {
		return false, err
	} else if mayExtend && !k.tx.rows.Full() && time.Since(k.began) < extendFor && len(k.setAside) < extendSetAside {
		k.done = 0
		return true, nil
	}
	rows.Updates, k.derived = k.tx.rows.AppendUpdates(rows.Updates), true
	k.tableSink.Parse(rows, 0)
	return false, nil
}

func (k *recordSink) Derived() []kv.Update { return k.rows[0].Updates }

// RunHooks runs the tables' hooks on the rows that changed.
func (k *recordSink) RunHooks(ctx context.Context, _ []*follower.Batch) error {
	if err := k.tableSink.RunHooks(ctx, k.rows[:]); err != nil {
		return err
	}
	for _, r := range parsedOf(k.rows[0]).rejected { // later records have read the row
		if r.rej.forPattern() { // they go on reading it: see Rows.ReadsRejected
			continue
		}
		if !k.rebuilt || r.rej.Code == Hook {
			return &ApplyError{Stream: k.stream, SeqNum: r.rej.Revision - 1, final: true, Err: fmt.Errorf("a projected row cannot be rejected: %w", r.rej)}
		}
	}
	return nil
}

// applyAll applies the records that are not done. Small records may write large rows, so it commits whenever the rows are
// full, however few records the flush has.
func (k *recordSink) applyAll(ctx context.Context, batches []*follower.Batch) error {
	for {
		if k.early == earlyNone {
			if full, err := k.applySome(ctx, batches); err != nil || !full {
				return err
			}
			k.rows[0].Updates, k.early = k.tx.rows.AppendUpdates(k.rows[0].Updates), earlyHooks
			k.tableSink.Parse(k.rows[0], 0)
		}
		if k.early == earlyHooks {
			if err := k.RunHooks(ctx, nil); err != nil {
				return err
			}
			k.early = earlyCommit
		}
		if err := k.commitEarly(ctx); err != nil {
			return fmt.Errorf("store apply: %w", err)
		}
		k.publishRows()
		k.early, k.applied, k.stored = earlyNone, 0, len(k.setAside)
	}
}

// applySome applies records until there are no more or the rows are full. It undoes the one that fails.
func (k *recordSink) applySome(ctx context.Context, batches []*follower.Batch) (full bool, err error) {
	if err := k.lock(ctx); err != nil {
		return false, err
	}
	defer k.unlock()
	committed, skip := k.store.Cursor().Revision(), k.done
	k.tx.open = true
	defer func() {
		if p := recover(); p != nil {
			err = &ApplyError{Stream: k.stream, SeqNum: committed + k.applied, Panicked: true, Err: k.scrub(fmt.Errorf("panic: %v\n%s", p, debug.Stack()))}
		}
		k.tx.open = false
		if err != nil {
			k.tx.rows.Rollback()
		}
	}()
	for _, b := range batches {
		for i := max(skip, 0); i < len(b.Updates); i++ {
			if k.applied > 0 && k.tx.rows.Full() {
				return true, nil
			}
			u := &b.Updates[i]
			k.tx.rows.Begin(u)
			if final, err := k.applyOne(ctx, committed+k.applied, u); err != nil {
				return false, &ApplyError{Stream: k.stream, SeqNum: committed + k.applied, Err: err, final: final}
			}
			k.applied++
			k.done++
			k.last = kv.Sample{Revision: u.Version.Seq(), UnixNano: u.UnixNano}
			k.timers.Worker.Restart() // a slow batch is not a stuck one
		}
		skip -= len(b.Updates)
	}
	return false, nil
}

// applyOne applies a record, or sets it aside.
func (k *recordSink) applyOne(ctx context.Context, cursor uint64, u *kv.Update) (final bool, err error) {
	if !protocol.RecordIsNext(cursor, u.Version.Seq()) {
		return true, fmt.Errorf("received record %d instead", u.Version.Seq()-1)
	}
	rej, final, err := k.run(u)
	if err = cmp.Or(err, ctx.Err()); err == nil && rej != nil {
		k.setAside = append(k.setAside, rej)
	}
	return final, err
}

// commitEarly commits the rows with the cursor and the identity of the last applied record, as the follower does at the end
// of the flush.
func (k *recordSink) commitEarly(ctx context.Context) (err error) {
	known, err := layout.Log(k.store)
	if err != nil {
		return err
	}
	known.CreatedUnixNano, known.Samples = cmp.Or(known.CreatedUnixNano, k.created.Load()), []kv.Sample{k.last}
	k.timers.Worker.Start(follower.CallCommit)
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: panic: %v\n%s", store.ErrPoisoned, p, debug.Stack())
		}
		k.EndCommit(err)
		k.timers.Worker.Stop()
		k.timers.Worker.Start(follower.CallHook)
	}()
	ops, err := k.BeginCommit(nil, []store.Op{{Key: store.MetaKey(store.MetaLog), Value: known.AppendBytes(nil)}})
	if err != nil {
		return err
	}
	return k.store.Apply(ctx, &store.Batch{Updates: k.Derived(), Ops: ops}, kv.CursorAt(k.last.Revision))
}

func (k *recordSink) BeginCommit(_ []*follower.Batch, ops []store.Op) ([]store.Op, error) {
	for _, rej := range k.setAside[k.stored:] {
		value, _ := rej.AppendBinary(nil) // its code is known
		ops = append(ops, store.Op{Key: projection.SetAsideKey(rej.Revision), Value: value})
	}
	ops, err := k.tableSink.BeginCommit(k.rows[:], ops)
	if err != nil {
		return nil, err
	}
	return k.rebuilder.AppendOrigin(ops, k.store, &k.unread)
}

func (k *recordSink) Publish([]*follower.Batch) {
	k.publishRows()
	for _, rej := range k.setAside {
		if k.stats.warnSetAside.allow() {
			k.log.Warn("fold: record set aside", "record", rej.Revision-1, "code", rej.Code.String(), "err", rej.Detail())
		}
		if f := k.events.Rejected; f != nil {
			f(rej)
		}
	}
	k.counts.countSetAside(k.setAside)
	k.recordFlush = recordFlush{}
	k.unread = projection.Unread{}
}

func (k *recordSink) publishRows() {
	k.rebuilder.OriginSaved()
	k.tableSink.Publish(k.rows[:])
	rows := k.rows[0]
	clear(rows.Updates)
	rows.Updates = rows.Updates[:0]
	rows.Parsed.Reset()
}
