package natskv

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// Trimmer is for the cleaners of sessions, which remove delete markers with it.
func (b *Bucket) Trimmer() trim.Log { return trimmer{b} }

type trimmer struct{ b *Bucket }

// copies returns the bucket, and before it the origin if it is a mirror. A mirror does not copy purges.
func (t trimmer) copies(ctx context.Context) ([]*Bucket, error) {
	origin, err := t.b.writeTarget(ctx)
	return slices.Compact([]*Bucket{origin, t.b}), err
}

func (t trimmer) State(ctx context.Context) (trim.Bucket, error) {
	ctx, cancel := t.b.stream.Deadline(ctx)
	defer cancel()
	origin, err := t.b.writeTarget(ctx)
	if err != nil {
		return trim.Bucket{}, err
	}
	state, err := t.LocalState(ctx)
	if err != nil || origin == t.b {
		return state, err
	}
	theirs, err := trimmer{origin}.LocalState(ctx)
	if theirs.Used() > state.Used() {
		state.Size, state.Limit = theirs.Size, theirs.Limit
	}
	state.Evicts, state.Sealed = state.Evicts || theirs.Evicts, state.Sealed || theirs.Sealed
	return state, err
}

// LocalState takes one request, and a second one if the bucket has a record.
func (t trimmer) LocalState(ctx context.Context) (trim.Bucket, error) {
	b := t.b
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	if err := b.ready(ctx); err != nil {
		return trim.Bucket{}, err
	}
	info, err := b.api.StreamInfoWith(ctx, b.stream.Name,
		map[string]string{"subjects_filter": b.stream.Prefix + trim.RecordKey})
	if err != nil {
		return trim.Bucket{}, jsclient.AsBucketError(b.name, err)
	}
	c, s := &info.Config, &info.State
	state := trim.Bucket{
		Last:     s.LastSeq,
		Size:     trim.Size{Bytes: s.Bytes, Messages: s.Msgs},
		Limit:    trim.Size{Bytes: uint64(max(c.MaxBytes, 0)), Messages: uint64(max(c.MaxMsgs, 0))},
		Evicts:   eviction.Of(b.stream.Retention(info)).Evicts(),
		Discards: c.Discard == jetstream.DiscardOld,
		Sealed:   c.DenyPurge,
	}
	if len(s.Subjects) == 0 {
		return state, nil
	}
	record, msg, err := t.storedRecord(ctx)
	state.Early, state.EarlyAge = record, info.TimeStamp.Sub(msg.Time)
	return state, err
}

// storedRecord returns the bucket's record and its message. Both are zero if there is none.
func (t trimmer) storedRecord(ctx context.Context) (trim.Record, jsclient.StoredMsg, error) {
	b := t.b
	msg, _, err := b.stream.Read(ctx, jsclient.MsgGetRequest{LastFor: b.stream.Prefix + trim.RecordKey})
	if err != nil {
		return trim.Record{}, jsclient.StoredMsg{}, jsclient.AsBucketError(b.name, err)
	}
	return trim.ParseRecord(msg.Data, msg.Seq), msg, nil
}

func (t trimmer) Record(ctx context.Context, r trim.Record) error {
	ctx, cancel := t.b.stream.Deadline(ctx)
	defer cancel()
	origin, err := t.b.writeTarget(ctx)
	if err != nil {
		return err
	}
	if err := (trimmer{origin}).raiseRecord(ctx, r); err != nil || origin == t.b {
		return err
	}
	for tries := 0; ; tries++ {
		if copied, _, err := t.storedRecord(ctx); err != nil || copied.UpTo >= r.UpTo {
			return err
		}
		if err := backoff.Sleep(ctx, backoff.Double(kvstream.WriteWaitFirst, tries, writeWaitMost)); err != nil {
			return fmt.Errorf("wait for mirror %q to copy %s: %w", t.b.name, trim.RecordKey, err)
		}
	}
}

// raiseRecord stores r unless the stored record reaches as far. The message is a delete marker, so other clients list
// no new key.
func (t trimmer) raiseRecord(ctx context.Context, r trim.Record) error {
	b := t.b
	for {
		stored, msg, err := t.storedRecord(ctx)
		if err != nil || stored.UpTo >= r.UpTo {
			return err
		}
		var at kv.Version
		if msg.Seq != 0 {
			at = kv.Revision(msg.Seq)
		}
		_, header := deleteHeader(false)
		_, err = b.writeAt(ctx, "record the removal", trim.RecordKey, r.Bytes(), header, expectAt(trim.RecordKey, at), 0)
		if !errors.Is(err, kv.ErrConflict) {
			return err
		}
	}
}

func (t trimmer) Remove(ctx context.Context, key string, seen trim.Message) error {
	if kv.WritableKey(key) != nil { // another client's key with a wildcard would purge other keys
		return nil
	}
	ctx, cancel := t.b.stream.Deadline(ctx)
	defer cancel()
	copies, err := t.copies(ctx)
	if err != nil {
		return err
	}
	for _, b := range copies {
		reconnects := b.api.Conn.Stats().Reconnects
		last, _, err := b.entry(ctx, key)
		if err != nil {
			return err
		}
		below, ok := trim.Below(seen, trim.MessageOf(&last.Update))
		if !ok {
			continue
		}
		if err := b.stream.PurgeKey(ctx, key, below, reconnects); err != nil {
			return jsclient.AsBucketError(b.name, err)
		}
	}
	return nil
}

// Mark needs no fence, since it changes no row.
func (t trimmer) Mark(ctx context.Context, key string) error {
	ctx, cancel := t.b.stream.Deadline(ctx)
	defer cancel()
	op, header := deleteHeader(false)
	b, err := t.b.admit(ctx, &kv.BatchOp{Key: key})
	if err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	_, err = b.writeAt(ctx, op, key, nil, header, expectAt(key, kv.Version{}), 0)
	if errors.Is(err, kv.ErrConflict) {
		return nil
	}
	return err
}

func (trimmer) IsFull(err error) bool { return isFull(err) }

// Unlimited reports whether the bucket had no size limit at the last poll or new watch. It is false for a mirror, whose
// origin may have one.
func (t trimmer) Unlimited() bool { return t.b.stream.Unlimited.Load() }

// Revives reports whether a crash of the server can bring back rows whose markers were removed. It is false for a mirror,
// whose cleaners compare it with its origin.
func (t trimmer) Revives() bool {
	s := t.b.stream.Settings.Load()
	return s != nil && s.Config.Replicas <= 1 && s.Config.Storage == jetstream.FileStorage && s.Config.Mirror == nil
}

// ServerRun returns an ID that changes when the bucket's server restarts. It is "" unless the client is connected to that server.
func (t trimmer) ServerRun() string {
	s, nc := t.b.stream.Settings.Load(), t.b.api.Conn
	id := nc.ConnectedServerId()
	if s == nil || s.Cluster == nil || s.Cluster.Leader != nc.ConnectedServerName() {
		return ""
	}
	return id
}
