package natskv

import (
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// checkedRecord is a fence record whose last key was compared with its first.
type checkedRecord struct {
	revision uint64
	unixNano int64 // tells it from a record of an earlier log
	whole    bool
}

// FenceRecord reads the fence record from the leader, or for a mirror from its origin. See [kv.Fencer].
//
// A record that the server has stored only in part is a *kv.FenceRecordError. Its token does not hold, since a write that checks
// one of the other keys still passes with the old token.
func (b *Bucket) FenceRecord(ctx context.Context) (kv.FenceRecord, error) {
	return b.fenceReads.Do(ctx, b.stream, b.readFenceRecord)
}

func (b *Bucket) readFenceRecord(ctx context.Context) (kv.FenceRecord, error) {
	began := time.Now()
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	b, err := b.writeTarget(ctx)
	if err != nil {
		return kv.FenceRecord{}, err
	}
	var incomplete uint64 // a record whose last key did not match; a newer record would explain that
	for {
		e, found, err := b.fenceEntry(ctx, 0)
		if err != nil {
			return kv.FenceRecord{}, err
		}
		if !found {
			none := &bucket.NoRecordError{During: bucket.Since(began)}
			b.sawNoRecord.Store(&none.During)
			return kv.FenceRecord{}, fmt.Errorf("bucket %q has no fence: %w", b.name, none)
		}
		record, err := kv.ReadFenceRecord(b.name, &e)
		if err != nil {
			return kv.FenceRecord{}, err
		}
		if record.Revision == incomplete {
			b.record.Store(&checkedRecord{revision: record.Revision})
			return kv.FenceRecord{}, &kv.FenceRecordError{Bucket: b.name, Revision: record.Revision, Err: bucket.ErrPartOfFence}
		}
		switch whole, err := b.hasLastKey(ctx, &e); {
		case err != nil:
			return kv.FenceRecord{}, err
		case whole:
			return record, nil
		}
		incomplete = record.Revision
	}
}

// hasLastKey reports whether the record that begins with e has its last key. That is read once for each record.
func (b *Bucket) hasLastKey(ctx context.Context, e *kv.Entry) (bool, error) {
	whole := checkedRecord{revision: e.Version.Seq(), unixNano: e.UnixNano, whole: true}
	if known := b.record.Load(); known != nil && *known == whole {
		return true, nil
	}
	key, expect := protocol.FenceCheck(whole.revision, protocol.FenceKeys-1)
	last, _, err := b.fenceEntry(ctx, key)
	if err != nil || last.Version.Seq() != expect {
		return false, err
	}
	b.record.Store(&whole)
	return true, nil
}

// fenceEntry reads a key of the fence record. Each write begins with that, so the error of an outage does not name the key.
func (b *Bucket) fenceEntry(ctx context.Context, i int) (e kv.Entry, found bool, err error) {
	if err := b.ready(ctx); err != nil {
		return e, false, err
	}
	req := jsclient.MsgGetRequest{LastFor: b.stream.Prefix + kv.FenceKey(i), OrCount: i == 0}
	msg, found, err := b.stream.ReadMessage(ctx, req)
	if found {
		e.Update, err = b.stream.DecodeStored(msg)
	}
	return e, found, err
}
