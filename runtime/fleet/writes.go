package fleet

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// leaderReads is how many entries are read from the leader at once.
const leaderReads = 16

const inSteps = "write in steps, and take a mark before each"

// read reads the writes in a range of revisions from the leader.
func (w *waiter) read(ctx context.Context, after, last uint64) error {
	info, err := w.data.Info(ctx)
	switch {
	case err != nil:
		return err
	case info.Created.UnixNano() != w.from.log:
		return errOtherLog
	case max(after, last) > info.Last:
		return fmt.Errorf("the bucket ends at revision %d: %w, or the write went to another bucket", info.Last, kv.ErrLogRewound)
	}
	entries, err := w.retained(ctx, after, last)
	if err != nil {
		return err
	}
	newest := map[string]uint64{}
	for _, e := range entries {
		newest[e.Key] = e.Version.Seq()
	}
	var writes []write
	size := 0
	for _, e := range entries {
		w.lacks(after, e.Version.Seq()-1)
		switch after = e.Version.Seq(); {
		case w.key != "" && w.key != e.Key:
			return advised{fmt.Errorf("%w: that revision is now of key %q, not %q", kv.ErrLogRewound, e.Key, w.key), errOtherLog.hint}
		case w.current && newest[e.Key] != after:
		case !kv.Reserved(e.Key) && e.Op != kv.OpAgedOut:
			size += len(e.Key)
			writes = append(writes, write{Key: e.Key, Log: w.from.log, Revision: after, UnixNano: e.UnixNano, Removes: e.Op != kv.OpPut})
		case !w.many:
			return advised{errors.New("that is a record of the fence or the marker of an expiry, not the write of a row"), "wait for all the writes since a mark"}
		}
	}
	if w.lacks(after, last); size > maxKeyBytes {
		return advised{fmt.Errorf("the keys have %d bytes; the limit is %d", size, maxKeyBytes), inSteps}
	}
	w.await(writes)
	return w.checkRewind(ctx, info.First)
}

// lacks reports the revisions in a range as superseded.
func (w *waiter) lacks(after, last uint64) {
	for ; after < last && !w.current && len(w.report.Superseded) < maxKeys; after++ {
		w.report.Superseded = append(w.report.Superseded, after+1)
	}
}

func (w *waiter) await(writes []write) {
	r := w.report
	w.writes, r.Keys, r.Writes = writes, []string{}, nil
	for _, x := range writes {
		r.Keys, r.Writes = append(r.Keys, x.Key), append(r.Writes, Write{x.Key, x.Revision, time.Unix(0, x.UnixNano).UTC()})
	}
}

// retained returns the messages that the log has in a range of revisions, in order and without their values.
func (w *waiter) retained(ctx context.Context, after, last uint64) ([]kv.Entry, error) {
	var parts [leaderReads + 1][]kv.Entry
	var writes atomic.Int64
	read := func(ctx context.Context, part int, after, last uint64) error {
		for after < last {
			e, err := w.next(ctx, after+1, last)
			if e.Key == "" {
				return err
			}
			if !kv.Reserved(e.Key) && writes.Add(1) > maxKeys {
				return advised{fmt.Errorf("there are more than %d writes", maxKeys), inSteps}
			}
			parts[part], after = append(parts[part], e), e.Version.Seq()
		}
		return nil
	}
	g, failed := errgroup.WithContext(ctx)
	size := (last-after)/leaderReads + 1
	for i := range leaderReads {
		from := after + uint64(i)*size
		g.Go(func() error { return read(failed, i, from, min(from+size, last)) })
	}
	err := g.Wait()
	if err == nil && w.current { // a key that was overwritten meanwhile has moved past last
		err = read(ctx, leaderReads, last, math.MaxUint64)
	}
	return slices.Concat(parts[:]...), err
}

// next returns the first message that the log has from first to last, without its value, or the zero entry.
func (w *waiter) next(ctx context.Context, first, last uint64) (kv.Entry, error) {
	e, err := w.data.EntryFrom(ctx, first)
	if errors.Is(err, kv.ErrKeyNotFound) || e.Version.Seq() > last {
		return kv.Entry{}, nil
	}
	e.Value = nil
	return e, err
}

// checkRewind returns an error if the log, whose first revision is given, has used a revision up to w.from again.
func (w *waiter) checkRewind(ctx context.Context, first uint64) error {
	// The last message up to w.from is in lo..hi. The server only searches forward, so this steps back, further each time.
	var newest protocol.Moment
	for lo, hi, step := max(first, 1), w.from.Revision, uint64(1); lo <= hi; step = min(2*step, hi) {
		at := hi - min(step-1, (hi-lo)/2)
		switch e, err := w.next(ctx, at, hi); {
		case err != nil:
			return err
		case e.Key == "":
			hi = at - 1
		default:
			newest, lo = protocol.Moment{Revision: e.Version.Seq(), UnixNano: e.UnixNano}, e.Version.Seq()+1
		}
	}
	if !protocol.MarkHolds(w.from.Moment, newest) {
		return advised{fmt.Errorf("%w: the bucket has used revision %d again, as after a restore", kv.ErrLogRewound, newest.Revision), errOtherLog.hint}
	}
	return nil
}

// check drops the writes that are no longer the last of their keys. It then returns the bucket's log.
func (w *waiter) check(ctx context.Context) (log int64, err error) {
	g, failed := errgroup.WithContext(ctx)
	g.SetLimit(leaderReads)
	current := make([]bool, len(w.writes))
	for i, x := range w.writes {
		g.Go(func() error {
			e, err := w.data.Entry(failed, x.Key)
			if current[i] = e.Version.Seq() == x.Revision && e.UnixNano == x.UnixNano; errors.Is(err, kv.ErrKeyNotFound) {
				return nil
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return 0, err
	}
	var left []write
	for i, x := range w.writes {
		if current[i] {
			left = append(left, x)
		} else {
			w.report.Superseded = append(w.report.Superseded, x.Revision)
		}
	}
	w.await(left)
	slices.Sort(w.report.Superseded)
	info, err := w.data.Info(ctx)
	return info.Created.UnixNano(), err
}
