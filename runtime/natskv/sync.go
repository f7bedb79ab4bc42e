package natskv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

var _ kv.Syncer = (*Bucket)(nil)

// Head implements kv.Syncer. In a replicated bucket it stores a delete marker on a reserved key, since nats-server confirms
// no read with a quorum. While many nodes do that, they share their markers. It refuses a bucket that mirrors or sources another.
func (b *Bucket) Head(ctx context.Context) (_ kv.LogInfo, wrote bool, err error) {
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	for {
		head, marked, err := b.tryHead(ctx)
		wrote = wrote || marked
		// A disconnect loses the reply. The next request goes out once the client has reconnected.
		if !errors.Is(err, nats.ErrDisconnected) || backoff.Sleep(ctx, kvstream.WriteWaitFirst) != nil {
			return head, wrote, err
		}
	}
}

func (b *Bucket) tryHead(ctx context.Context) (_ kv.LogInfo, wrote bool, err error) {
	if err := b.ready(ctx); err != nil {
		return kv.LogInfo{}, false, err
	}
	for info := b.stream.Settings.Load().StreamInfo; ; {
		var proof kv.Version
		if info.Config.Replicas > 1 && b.stream.CheckOwnsWrites(&info.Config) == nil {
			if head, shared, err := b.shareProof(ctx); shared || err != nil {
				return head, wrote, err
			}
			wrote = true
			if proof, err = b.storeMarker(ctx); err != nil {
				return kv.LogInfo{}, wrote, err
			}
		}
		var took time.Duration
		if info, took, err = b.readHead(ctx); err != nil {
			return kv.LogInfo{}, wrote, err
		}
		if protocol.HeadIsConfirmed(info.Config.Replicas > 1, proof.Seq(), info.State.LastSeq) {
			return b.confirmedHead(info, took), wrote, nil
		}
		if err := backoff.Sleep(ctx, kvstream.WriteWaitFirst); err != nil {
			return kv.LogInfo{}, wrote, fmt.Errorf("bucket %q: confirm the head: %w", b.name, err)
		}
	}
}

// readHead reads the stream's info, and returns how long that took.
func (b *Bucket) readHead(ctx context.Context) (*jetstream.StreamInfo, time.Duration, error) {
	asked := time.Now()
	info, err := b.stream.ReadSettings(ctx)
	if err != nil {
		return nil, 0, fmt.Errorf("read the head: %w", err)
	}
	return info, time.Since(asked), b.stream.CheckOwnsWrites(&info.Config)
}

// confirmedHead passes a confirmed head to the watches, and returns it as the result of Head.
func (b *Bucket) confirmedHead(info *jetstream.StreamInfo, took time.Duration) kv.LogInfo {
	b.watches.Offer(info)
	head := b.stream.LogInfo(info)
	reading := pace.Reading{
		Took: took, Consumers: head.Consumers, Head: head.Last,
		Replicated: info.Config.Replicas > 1, SeesMarkers: b.watches.WatchesAllKeys(),
	}
	head.Askers = b.api.Crowd.Asked(reading, time.Now())
	return head
}

// shareProof confirms the head by another's message, if many nodes are asking and one comes soon.
func (b *Bucket) shareProof(ctx context.Context) (head kv.LogInfo, shared bool, err error) {
	if !b.api.Crowd.Shares(time.Now()) {
		return head, false, nil
	}
	first, _, err := b.readHead(ctx)
	// Under any other retention, a server may note a message with the time at which it skips it.
	if err != nil || first.Config.Retention != jetstream.LimitsPolicy {
		return head, false, err
	}
	for wait := range pace.ShareWaits {
		if err := backoff.Sleep(ctx, wait); err != nil {
			return head, false, fmt.Errorf("bucket %q: confirm the head: %w", b.name, err)
		}
		second, took, err := b.readHead(ctx)
		if err != nil {
			return head, false, err
		}
		if settle.SharesProof(answerOf(first), answerOf(second)) {
			return b.confirmedHead(second, took), true, nil
		}
	}
	return head, false, nil
}

func answerOf(info *jetstream.StreamInfo) settle.Answer {
	return settle.Answer{
		Leader: jsclient.LeaderOf(info), At: kvstream.Nanos(info.TimeStamp),
		LastAt: kvstream.Nanos(info.State.LastTime),
	}
}

// storeMarker stores the marker of Head. It names its sender, so that folds can count the nodes that ask.
func (b *Bucket) storeMarker(ctx context.Context) (kv.Version, error) {
	_, h := deleteHeader(false)
	h[kvstream.HeaderAsker] = []string{b.stream.Asker}
	proof, err := b.writeCheck(ctx, "confirm the head", nil, h, 0)
	if errors.Is(err, nats.ErrPermissionViolation) {
		err = fmt.Errorf("bucket %q is replicated, so a reader also needs the role syncer: %w", b.name, err)
	}
	return proof, err
}
