package natskv

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// drainedReply is the last token of the reply subject of requestDrained.
	drainedReply   = ".drained"
	drainedExpires = 10 * time.Millisecond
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
		w.requestDrained()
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

// requestDrained asks for a heartbeat as soon as the consumer has nothing to deliver. The request has room for one byte, so
// it never takes a message. It ends unanswered if two are ready.
func (w *watch) requestDrained() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.in.snapshot.active() { // whose request must be the only one
		body := fmt.Appendf(nil, `{"batch":1,"max_bytes":1,"expires":%d,"idle_heartbeat":1}`, drainedExpires)
		_ = w.b.api.nc.PublishRequest(w.nextSubject, w.inbox+drainedReply, body) // like a lost one, it is sent again
	}
}

// drainedLocked handles an answer to requestDrained. The server sends heartbeats when the consumer has read to the end of the
// stream, and also when a bulk request or a request for the consumer's info arrives. The pending count rules those out.
func (w *watch) drainedLocked(p jsapi.Position) {
	if w.in.last.pending == 0 && !w.puller.Waiting() && !w.in.snapshot.active() {
		w.in.drained = p.Scanned
		w.signal()
	}
}
