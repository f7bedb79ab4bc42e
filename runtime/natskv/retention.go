package natskv

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// reservedKeys matches the keys that this library writes for itself.
const reservedKeys = "_fold.*.*"

// Info reads the log's identity and bounds from its leader.
func (b *Bucket) Info(ctx context.Context) (kv.LogInfo, error) {
	info, _, err := b.readyWithInfo(ctx)
	if err != nil {
		return kv.LogInfo{}, err
	}
	if info == nil {
		info, err = b.infoWithReserved(ctx)
	}
	if err != nil {
		return kv.LogInfo{}, fmt.Errorf("log info: %w", jsclient.AsBucketError(b.name, err))
	}
	b.offer(info)
	return b.logInfo(info), nil
}

// infoWithReserved reads the stream's info, with the number of messages of each reserved key.
func (b *Bucket) infoWithReserved(ctx context.Context) (*jetstream.StreamInfo, error) {
	return b.api.StreamInfoWith(ctx, b.stream, listReserved(b.prefix))
}

// listReserved returns the body of a request for stream info that lists the reserved keys under a prefix.
func listReserved(prefix string) any {
	return map[string]string{"subjects_filter": prefix + reservedKeys}
}

// offer passes stream info to the open watches.
func (b *Bucket) offer(info *jetstream.StreamInfo) {
	for w := range b.watches.Range {
		w.(*watch).offer(info)
	}
}

// originSilence is how long a connected mirror may receive nothing. Its origin sends a heartbeat every second.
const originSilence = 3 * time.Second

func (b *Bucket) logInfo(info *jetstream.StreamInfo) kv.LogInfo {
	b.unlimited.Store(info.Config.MaxBytes <= 0 && info.Config.MaxMsgs <= 0 && info.Config.Mirror == nil)
	maxBytes, maxMessages := limits(&info.Config)
	mirror := cmp.Or(info.Mirror, &jetstream.StreamSourceInfo{Active: -1}) // -1 means never
	var reserved uint64
	for _, messages := range info.State.Subjects {
		reserved += messages
	}
	return kv.LogInfo{
		Reserved:  reserved,
		Fenced:    info.State.Subjects[b.prefix+kv.FenceKey(0)] > 0,
		Mirror:    info.Config.Mirror != nil,
		Connected: mirror.Active >= 0 && mirror.Active < originSilence,
		Lag:       mirror.Lag,
		Batches:   info.Config.AllowAtomicPublish || info.Config.Mirror != nil,
		Bucket:    b.name,
		Created:   info.Created,
		First:     info.State.FirstSeq,
		Last:      info.State.LastSeq,
		LastTime:  info.State.LastTime,
		Messages:  info.State.Msgs,
		Subjects:  info.State.NumSubjects,
		Consumers: info.State.Consumers,
		Bytes:     info.State.Bytes,
		MaxBytes:  maxBytes, MaxMessages: maxMessages,
		ServerTime: info.TimeStamp,
		Retention:  b.retention(info),
		Markers: protocol.MarkerRules{
			Purge:      !info.Config.DenyPurge,
			Delete:     !info.Config.DenyDelete,
			Rollup:     info.Config.AllowRollup,
			MessageTTL: info.Config.AllowMsgTTL,
			MarkerTTL:  markerLife(&info.Config).Nanoseconds(),
		},
	}
}

// noteTTLs updates ignoresTTL. A stream that has lost its sources still has their messages.
func (b *Bucket) noteTTLs(c *jetstream.StreamConfig) {
	if c.AllowMsgTTL || c.Mirror != nil || len(c.Sources) > 0 {
		b.ignoresTTL.Store(!c.AllowMsgTTL)
	}
}

// retention returns what the stream can evict.
func (b *Bucket) retention(info *jetstream.StreamInfo) kv.Retention {
	c := &info.Config
	b.noteTTLs(c)
	ttls := c.AllowMsgTTL && (!b.cfg.NoTTLs || b.sawTTL.Load() || c.SubjectDeleteMarkerTTL > 0)
	byInterest := c.Retention != jetstream.LimitsPolicy
	r := kv.Retention{
		EvictsInside:  ttls || byInterest,
		EvictsByLimit: byInterest || discardsOld(c),
		First:         info.State.FirstSeq,
		Complete:      info.State.Msgs == info.State.LastSeq,
		History:       c.MaxMsgsPerSubject != 1,
		MaxAge:        c.MaxAge,
	}
	r.EvictsCurrentValues = c.MaxAge > 0 || r.EvictsInside || r.EvictsByLimit
	if !r.EvictsInside && !r.EvictsByLimit {
		r.AgeLimit = c.MaxAge
	}
	return r
}

func discardsOld(c *jetstream.StreamConfig) bool {
	return c.Discard == jetstream.DiscardOld && (c.MaxBytes > 0 || c.MaxMsgs > 0)
}

// limits returns the size limits if they are the only cause of eviction, and otherwise zeros.
func limits(c *jetstream.StreamConfig) (bytes, messages uint64) {
	if !discardsOld(c) || c.MaxAge > 0 || c.AllowMsgTTL || c.Retention != jetstream.LimitsPolicy {
		return 0, 0
	}
	return uint64(max(c.MaxBytes, 0)), uint64(max(c.MaxMsgs, 0))
}

// gapIsYoung reports whether no message written after writtenAt can have aged out. noted is the age limit, in
// nanoseconds, that was recorded when the message before the gap was read.
func (b *Bucket) gapIsYoung(info *jetstream.StreamInfo, writtenAt, noted int64) bool {
	return protocol.GapHoldsNoEviction(protocol.GapAge{
		AgeOnly:   b.retention(info).AgeLimit > 0,
		MaxAge:    info.Config.MaxAge.Nanoseconds(),
		Noted:     noted,
		WrittenAt: writtenAt,
		Now:       nanos(info.TimeStamp),
	})
}

// checkPinned returns an *kv.ExpiredError if something after the cursor may have aged out behind a permanent message.
// Nothing after the cursor was written before writtenAt.
func (b *Bucket) checkPinned(ctx context.Context, info *jetstream.StreamInfo, cursor kv.Cursor, writtenAt int64) (err error) {
	if info.Config.MaxAge == 0 || !info.Config.AllowMsgTTL {
		return nil
	}
	gap := protocol.PinnedGap(protocol.Pinned{
		Cursor: cursor.Revision(), First: info.State.FirstSeq, Last: info.State.LastSeq, MaxAge: info.Config.MaxAge.Nanoseconds(),
		WrittenAt: max(writtenAt, nanos(info.State.FirstTime)), Now: nanos(info.TimeStamp),
	}, func(rev uint64) (life protocol.Lifetime) {
		if err == nil && rev != 0 {
			life, err = b.lifetime(ctx, rev)
		}
		return life
	})
	switch {
	case err != nil:
		return &lostError{bucket: b.name, why: "a gap in the revisions can't be checked", err: err}
	case gap != 0:
		return &kv.ExpiredError{Bucket: b.name, Cursor: cursor, First: gap + 1}
	}
	return nil
}

func (b *Bucket) lifetime(ctx context.Context, rev uint64) (protocol.Lifetime, error) {
	msg, found, err := b.read(ctx, jsclient.MsgGetRequest{Seq: rev})
	if !found {
		return protocol.LifetimeOver, err
	}
	if ttlOf(msg.Headers()) < 0 {
		return protocol.LifetimeForever, nil
	}
	return protocol.LifetimeLimited, nil
}
