package setup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// roundMarkers is how many markers are removed between two looks at the bucket's settings.
	roundMarkers = 1024
	// roomMarkers is how many markers are removed at first to make room for the record.
	roomMarkers = 8
	// purgesInFlight bounds the purges that a write of another client can queue behind.
	purgesInFlight = 64
	// passTries is how many passes in a row may fail without removing a marker. They outlast an election.
	passTries = 5
)

// Do removes the markers that the plan has counted, and updates c.Report. A key's messages are purged only up to its
// marker, so a row that is written meanwhile stays. After an error, a new compaction removes the remaining markers.
func (c *Compaction) Do(ctx context.Context) error {
	if c.Report.Markers == 0 {
		return nil
	}

	if err := c.repeat(ctx, c.pass); err != nil {
		return c.stopped(ctx, err)
	}
	return nil
}

// repeat calls pass until it succeeds, its error is final, or it has failed passTries times without removing a marker.
func (c *Compaction) repeat(ctx context.Context, pass func(context.Context) error) error {
	for failures := 0; ; {
		before := c.Report.Removed
		err := pass(ctx)
		if err == nil {
			return nil
		}

		if c.Report.Removed > before {
			failures = 0
		}
		failures++

		if isFinal(err) || failures == passTries || backoff.Sleep(ctx, time.Duration(failures)*time.Second) != nil {
			return err
		}
	}
}

// isFinal reports whether another pass would fail with the same error.
func isFinal(err error) bool {
	_, refused := errors.AsType[*obstacleError](err)
	causes := []error{
		errRecreated, kv.ErrBucketNotFound, kv.ErrUnsupported, nats.ErrPermissionViolation, nats.ErrConnectionClosed,
	}
	return refused || slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// stopped returns the error of a compaction that err has ended.
func (c *Compaction) stopped(ctx context.Context, err error) error {
	if !c.recorded && c.Report.Removed > 0 && !isFinal(err) {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), jsapi.RequestTimeout)
		defer cancel()

		_ = c.record(last) // without it, routine audits find the deletes
	}

	hint := "run the command again to remove the others"
	if isFinal(err) {
		hint = cmp.Or(c.bucket.advice(err), hint)
	}
	return refuse(hint, "stopped after removing %d of %d delete markers: %w", c.Report.Removed, c.Report.Markers, err)
}

// pass lists the bucket, and removes the old markers in rounds.
//
// The record comes before any removal, unless the bucket has no room for it. Then a few markers go ahead of it, and
// twice as many each time that other writers have taken the room. Nodes distrust a gap in a full bucket anyway.
func (c *Compaction) pass(ctx context.Context) error {
	if err := c.prepareRound(ctx); err != nil {
		return err
	}

	var round []kv.KeyVersion
	few := roomMarkers
	for k, err := range c.bound.LastVersions(ctx, kv.AllKeys()) {
		if err != nil {
			return err
		}
		if k.Version.Seq() > c.upTo {
			break
		}
		if !isRemovableMarker(k) || c.keepsPurge(k) || !isOld(k, c.cutoff) {
			continue
		}

		makesRoom := !c.recorded && len(round) == few
		if len(round) == roundMarkers || makesRoom {
			if err := c.finishRound(ctx, round); err != nil {
				return err
			}
			round = round[:0]
			few = min(2*few, roundMarkers)
		}
		round = append(round, k)
	}
	return c.finishRound(ctx, round)
}

// prepareRound checks that the plan still applies, and writes the record if that is missing and has room.
func (c *Compaction) prepareRound(ctx context.Context) error {
	if err := c.recheck(ctx); err != nil {
		return err
	}
	return c.record(ctx)
}

// finishRound removes markers, and prepares the next round.
func (c *Compaction) finishRound(ctx context.Context, markers []kv.KeyVersion) error {
	var removed atomic.Uint64
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(purgesInFlight)

	for _, k := range markers {
		// The log keeps a last message. Ordinarily that is the record, or a later one.
		if !c.recorded && k.Version.Seq() == c.planned.State.LastSeq {
			continue
		}
		if running.Err() != nil {
			break
		}

		g.Go(func() error {
			err := c.log.Remove(running, k.Key, trim.Message{Revision: k.Version.Seq(), UnixNano: k.UnixNano})
			if err == nil {
				removed.Add(1)
			}
			return err
		})
	}

	err := cmp.Or(g.Wait(), ctx.Err())
	c.Report.Removed += removed.Load()
	c.reportProgress()
	if err != nil {
		return err
	}
	return c.prepareRound(ctx)
}

// record tells the nodes that markers go up to c.upTo. It leaves c.recorded false if the bucket has no room.
func (c *Compaction) record(ctx context.Context) error {
	if c.recorded {
		return nil
	}

	state, err := c.log.State(ctx)
	if err != nil {
		return err
	}

	// Nodes take only a recent record for the reason why keys vanish, and only a higher one replaces an earlier run's.
	upTo := c.upTo
	if state.Early.UpTo >= upTo && state.EarlyAge >= trim.Life/2 {
		upTo = state.Early.UpTo + 1
	}
	if state.Early.UpTo < c.upTo && mustMakeRoom(state, c.planned.Config.Mirror != nil) {
		return nil
	}

	// A record without a limit does not say that the bucket is too small.
	err = c.log.Record(ctx, trim.Record{UpTo: upTo})
	if c.log.IsFull(err) || hasCode(err, jsclient.CodeAccountFull) {
		c.recorded = state.Early.UpTo >= c.upTo
		return nil
	}

	c.recorded = err == nil
	return err
}

// mustMakeRoom reports whether a bucket is full, and would not simply refuse a record. One that discards would evict
// its oldest row for it, and a mirror would fail to copy it.
func mustMakeRoom(state trim.Bucket, isMirror bool) bool {
	refuses := !state.Discards && !isMirror
	state.Discards = false
	return !refuses && state.Full()
}
