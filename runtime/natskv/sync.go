package natskv

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// lookaheadReads limits the concurrent requests of HasAfter.
	lookaheadReads = 64
)

var (
	_ kv.Syncer    = (*Bucket)(nil)
	_ kv.Lookahead = (*watch)(nil)
)

// Head implements kv.Syncer. In a replicated bucket it stores a delete marker on a reserved key, since nats-server confirms
// no read with a quorum. It refuses a mirror.
func (b *Bucket) Head(ctx context.Context) (_ kv.LogInfo, wrote bool, err error) {
	ctx, cancel := b.deadline(ctx)
	defer cancel()
	if err := b.ready(ctx); err != nil {
		return kv.LogInfo{}, false, err
	}
	for info := b.settings.Load().StreamInfo; ; {
		if m := info.Config.Mirror; m != nil {
			return kv.LogInfo{}, wrote, b.unsupported("sync", "Mirror", "lags stream "+m.Name+", which acknowledges the writes",
				"follow the bucket that it mirrors, or pass the revision of a write to WaitApplied")
		}
		var proof kv.Version
		if info.Config.Replicas > 1 {
			_, h := deleteHeader(false)
			if proof, err = b.writeCheck(ctx, "confirm the head", nil, h, 0); err != nil {
				if errors.Is(err, nats.ErrPermissionViolation) {
					err = fmt.Errorf("bucket %q is replicated, so a reader also needs the role syncer: %w", b.name, err)
				}
				return kv.LogInfo{}, true, err
			}
			wrote = true
		}
		if info, err = b.readSettings(ctx); err != nil {
			return kv.LogInfo{}, wrote, fmt.Errorf("read the head: %w", err)
		}
		if info.Config.Mirror == nil && protocol.HeadIsConfirmed(info.Config.Replicas > 1, proof.Seq(), info.State.LastSeq) {
			b.offer(info)
			return b.logInfo(info), wrote, nil
		}
		if err := backoff.Sleep(ctx, writeWaitFirst); err != nil {
			return kv.LogInfo{}, wrote, fmt.Errorf("bucket %q: confirm the head: %w", b.name, err)
		}
	}
}

// HasAfter implements kv.Lookahead.
func (w *watch) HasAfter(ctx context.Context, rev uint64) (found bool, err error) {
	if found = w.lastDelivery().Scanned > rev; !found {
		if found, err = w.storedAfter(ctx, rev); err != nil {
			return false, &lostError{bucket: w.b.name, why: "the end of a batch can't be checked", err: err}
		}
	}
	if found {
		w.AskDrained(0)
	}
	return found, nil
}

// storedAfter reports whether a message after rev matches one of the watch's filters. STREAM.MSG.GET takes one filter, and the
// server does not answer it while it stores a batch.
func (w *watch) storedAfter(ctx context.Context, rev uint64) (bool, error) {
	var found atomic.Bool
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(lookaheadReads)
	filters, _ := w.req.Scope.Filters()
	for _, filter := range filters {
		g.Go(func() error {
			_, ok, err := w.b.api.message(ctx, w.b.stream, msgGetRequest{Seq: rev + 1, NextFor: w.b.prefix + filter})
			if ok {
				found.Store(true)
			}
			return err
		})
	}
	err := g.Wait()
	return found.Load(), err
}
