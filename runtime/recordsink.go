package fold

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"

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

	// The results of the flush in progress.
	rows     [1]*follower.Batch
	setAside []*Rejection
}

// Parse does nothing: the meaning of a record depends on those before it.
func (k *recordSink) Parse(*follower.Batch, int) {}

// RunHooks applies the records, and runs the tables' hooks on the rows that changed. After an error nothing of it remains.
func (k *recordSink) RunHooks(ctx context.Context, batches []*follower.Batch) (err error) {
	defer func() {
		if err != nil {
			k.tx.rows.Reset()
			k.reset()
		}
	}()
	rows, rebuilt := k.rows[0], batches[0].Injected()
	if rebuilt { // these are rows already
		k.tx.rows.Reset()
		rows.Updates = append(rows.Updates, batches[0].Updates...)
	} else if err := k.applyAll(ctx, batches); err != nil {
		return err
	}
	rows.Updates = k.tx.rows.AppendUpdates(rows.Updates)
	k.tableSink.Parse(rows, 0)
	if err := k.tableSink.RunHooks(ctx, k.rows[:]); err != nil {
		return err
	}
	for _, r := range parsedOf(rows).rejected { // later records have read the row
		if !rebuilt || r.rej.Code == Hook {
			return &ApplyError{Stream: k.stream, SeqNum: r.rej.Revision - 1, final: true, Err: fmt.Errorf("a projected row cannot be rejected: %w", r.rej)}
		}
	}
	return nil
}

func (k *recordSink) applyAll(ctx context.Context, batches []*follower.Batch) (err error) {
	cursor := k.store.Cursor().Revision()
	k.tx.open = true
	defer func() {
		k.tx.open = false
		if p := recover(); p != nil {
			err = &ApplyError{Stream: k.stream, SeqNum: cursor, Panicked: true, Err: fmt.Errorf("panic: %v\n%s", p, debug.Stack())}
		}
	}()
	for _, b := range batches {
		for i := range b.Updates {
			if final, err := k.applyOne(cursor, &b.Updates[i]); err != nil || ctx.Err() != nil {
				return &ApplyError{Stream: k.stream, SeqNum: cursor, Err: cmp.Or(err, ctx.Err()), final: final}
			}
			cursor++
		}
	}
	return nil
}

// applyOne applies a record, or sets it aside.
func (k *recordSink) applyOne(cursor uint64, u *kv.Update) (final bool, err error) {
	if !protocol.RecordIsNext(cursor, u.Version.Seq()) {
		return true, fmt.Errorf("received record %d instead", u.Version.Seq()-1)
	}
	k.tx.rows.Begin(u)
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

// updates returns what is committed in place of the records.
func (k *recordSink) updates() []kv.Update { return k.rows[0].Updates }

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
	k.stats.mu.Lock()
	k.stats.setAside += uint64(len(k.setAside))
	k.stats.mu.Unlock()
	k.reset()
}

func (k *recordSink) reset() {
	rows := k.rows[0]
	clear(rows.Updates)
	rows.Updates, k.setAside = rows.Updates[:0], nil
	rows.Parsed.Reset()
}
