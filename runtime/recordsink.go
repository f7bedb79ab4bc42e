package fold

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/follower"
	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// applyFunc is a projection's apply, bound to one Tx.
type applyFunc func(record *kv.Update, value proto.Message) error

// recordSink is the follower.Handler of a projection. It turns the records of a flush into updates of rows, and passes
// those to the tableSink as if a bucket had delivered them.
type recordSink struct {
	*tableSink
	stream string
	codec  *rowcodec.Stream
	value  proto.Message // reused for each record
	tx     Tx
	apply  applyFunc

	rows [1]*follower.Batch // the updates of the flush in progress
	recordFlush
}

// recordFlush is the progress of a flush, which a retry goes on from.
type recordFlush struct {
	began    time.Time
	applied  uint64 // records
	done     int    // of those, how many are in the current batches
	setAside []*Rejection
	derived  bool // the updates are complete
	rebuilt  bool // they are from a rebuild
}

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
		if !k.rebuilt || r.rej.Code == Hook {
			return &ApplyError{Stream: k.stream, SeqNum: r.rej.Revision - 1, final: true, Err: fmt.Errorf("a projected row cannot be rejected: %w", r.rej)}
		}
	}
	return nil
}

// applyAll applies the records that are not done. It undoes the one that fails.
func (k *recordSink) applyAll(ctx context.Context, batches []*follower.Batch) (err error) {
	committed, skip := k.store.Cursor().Revision(), k.done
	k.tx.open = true
	defer func() {
		if p := recover(); p != nil {
			err = &ApplyError{Stream: k.stream, SeqNum: committed + k.applied, Panicked: true, Err: fmt.Errorf("panic: %v\n%s", p, debug.Stack())}
		}
		if k.tx.open = false; err != nil {
			k.tx.rows.Rollback()
		}
	}()
	for _, b := range batches {
		for i := max(skip, 0); i < len(b.Updates); i++ {
			k.tx.rows.Begin(&b.Updates[i])
			if final, err := k.applyOne(committed+k.applied, &b.Updates[i]); err != nil || ctx.Err() != nil {
				return &ApplyError{Stream: k.stream, SeqNum: committed + k.applied, Err: cmp.Or(err, ctx.Err()), final: final}
			}
			k.applied++
			k.done++
			k.timers.Worker.Restart() // a slow batch is not a stuck one
		}
		skip -= len(b.Updates)
	}
	return nil
}

// applyOne applies a record, or sets it aside.
func (k *recordSink) applyOne(cursor uint64, u *kv.Update) (final bool, err error) {
	if !protocol.RecordIsNext(cursor, u.Version.Seq()) {
		return true, fmt.Errorf("received record %d instead", u.Version.Seq()-1)
	}
	if err = k.codec.Decode(u.Value, k.value); err != nil {
		err = &rejectedRecord{Rejection{Code: ValueDecode, Err: err}}
	} else if err = k.apply(u, k.value); err == nil || k.tx.rows.Err() != nil {
		return false, k.tx.rows.Err()
	}
	rejected, ok := errors.AsType[*rejectedRecord](err)
	if !ok {
		return false, err
	}
	rej := &Rejection{Code: rejected.Code, Revision: u.Version.Seq(), Err: rejected.Err}
	if k.codec.Schema.Halts {
		return true, rej
	}
	k.tx.rows.Rollback()
	k.setAside = append(k.setAside, rej)
	return false, nil
}

func setAsideKey(revision uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{byte(projection.SpaceSetAside)}, revision)
}

func (k *recordSink) BeginCommit(_ []*follower.Batch, ops []store.Op) ([]store.Op, error) {
	for _, rej := range k.setAside {
		value, _ := rej.AppendBinary(nil) // its code is known
		ops = append(ops, store.Op{Key: setAsideKey(rej.Revision), Value: value})
	}
	return k.tableSink.BeginCommit(k.rows[:], ops)
}

func (k *recordSink) Publish([]*follower.Batch) {
	k.tableSink.Publish(k.rows[:])
	for _, rej := range k.setAside {
		if k.stats.warnSetAside.allow() {
			k.log.Warn("fold: record set aside", "record", rej.Revision-1, "code", rej.Code.String())
		}
		if f := k.events.Rejected; f != nil {
			f(rej)
		}
	}
	if n := len(k.setAside); n > 0 {
		k.stats.mu.Lock()
		k.stats.setAside, k.stats.setAsideAt = k.stats.setAside+uint64(n), time.Now()
		k.stats.mu.Unlock()
	}
	rows := k.rows[0]
	clear(rows.Updates)
	rows.Updates, k.recordFlush = rows.Updates[:0], recordFlush{}
	rows.Parsed.Reset()
}
