package natskv

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has both sides of a bucket's first fence: the writes that rely on finding no record, and the wait for them.

var _ bucket.FenceBucket = (*Bucket)(nil)

// noRecord replaces the revision of the fence record in a write that expects the bucket to have none.
const noRecord = ^uint64(0)

// headerSettled is ours, on the first key of a record that replaced a settled one. No unchecked write is above its revision.
const headerSettled = "Fold-Settled"

// fenceToExpect returns fence, or noRecord for a write that has found no record over a slow link.
func (b *Bucket) fenceToExpect(ctx context.Context, fence uint64) (uint64, error) {
	read, _ := bucket.FenceReadOf(ctx)
	if !read.SlowLink {
		return fence, nil
	}
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	b, err := b.writeTarget(ctx)
	if err == nil && b.stream.RecentSettings() == nil {
		_, err = b.stream.ReadSettings(ctx)
	}
	if err != nil {
		return 0, fmt.Errorf("nothing stored: %w", err)
	}
	if !b.stream.Settings.Load().Config.AllowAtomicPublish {
		// It can't be fenced, and nats-server 2.10 would check the row's key instead.
		return fence, nil
	}
	return noRecord, nil
}

// checkInTime returns bucket.ErrReadAgain if an unchecked write would be sent too long after the read that it relies on.
// Without a connection, the client would keep the message until it has one.
func (b *Bucket) checkInTime(ctx context.Context) error {
	read, ok := bucket.FenceReadOf(ctx)
	if ok && !read.SlowLink && (read.Expired() || b.api.Conn.IsReconnecting()) {
		return bucket.ErrReadAgain
	}
	return nil
}

// renewFenceRead is checkInTime for a write that can't start over. It reads the record itself if need be, and returns
// the context of a write that relies on that read.
func (b *Bucket) renewFenceRead(ctx context.Context) (context.Context, error) {
	if b.checkInTime(ctx) == nil {
		return ctx, nil
	}
	if last := b.sawNoRecord.Load(); last != nil {
		renewed := bucket.FenceRead{Began: last.Began}.In(ctx)
		if b.checkInTime(renewed) == nil {
			return renewed, nil
		}
	}

	_, err := b.FenceRecord(ctx)
	if none, ok := errors.AsType[*bucket.NoRecordError](err); ok {
		return bucket.FenceRead{Began: none.During.Began}.In(ctx), nil
	}
	if hasRecord := err == nil || errors.Is(err, kv.ErrFenceRecord); hasRecord {
		return ctx, bucket.ErrReadAgain
	}
	return ctx, err
}

// storedFence is the stored fence record, and the state of the stream after it was read.
type storedFence struct {
	msg    jsclient.StoredMsg // zero if there is no record
	header nats.Header
	info   *jetstream.StreamInfo
}

func (b *Bucket) readStoredFence(ctx context.Context) (s storedFence, err error) {
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	if err := b.ready(ctx); err != nil {
		return s, err
	}
	s.msg, _, err = b.stream.ReadMessage(ctx, jsclient.MsgGetRequest{LastFor: b.stream.Prefix + kv.FenceKey(0)})
	if err != nil {
		return s, err
	}
	s.header = s.msg.Headers() // without headers it counts as a first record
	s.info, err = b.stream.ReadSettings(ctx)
	return s, err
}

// settled returns how much longer unchecked writes may arrive. If that is 0, none of them is above last.
func (s storedFence) settled() (last uint64, remaining time.Duration) {
	var record bucket.FenceRecord
	if s.msg.Seq != 0 {
		record.Age = s.info.TimeStamp.Sub(s.msg.Time)
	}
	last, err := strconv.ParseUint(kvstream.Header(s.header, headerSettled), 10, 64)
	record.Settled = err == nil
	if !record.Settled {
		last = s.info.State.LastSeq
	}
	return last, bucket.FenceRemaining(record)
}

// SettleFence waits until the installed token also holds against writers that have found no fence record, which takes six
// seconds from the bucket's first one. It returns a revision that none of their writes is above. Applications call runtime.Fence
// or Campaign instead.
func (b *Bucket) SettleFence(ctx context.Context) (kv.Version, error) {
	last, err := b.settleFence(ctx)
	if err != nil {
		return kv.Version{}, fmt.Errorf("wait for writers that have not seen the first fence, up to %v: %w", bucket.FenceSettles, err)
	}
	return kv.Revision(last), nil
}

func (b *Bucket) settleFence(ctx context.Context) (uint64, error) {
	stored, err := b.readStoredFence(ctx)
	if err != nil {
		return 0, err
	}
	last, remaining := stored.settled()
	if remaining == 0 {
		return last, nil
	}
	if err := backoff.Sleep(ctx, remaining); err != nil {
		return 0, err
	}
	if err := b.ConfirmLeader(ctx); err != nil {
		return 0, err
	}
	info, err := b.stream.ReadSettings(ctx)
	if err != nil {
		return 0, err
	}
	return info.State.LastSeq, nil
}
