package projection

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Limits of a batch of several decisions. Its bodies stay well below the size that a server takes.
const (
	sharedRecords = 1000
	sharedBytes   = 256 << 10
)

// The server sets the time of a batch, so its effects are not known exactly if apply uses that time. A shared batch is
// therefore tried at four times: now, that of the stream's last record, and these two offsets from now, which change each
// field of a date. A decision joins the batch only if it reads the same after each.
const (
	soonOffset = time.Minute + 1501*time.Millisecond
	lateOffset = 25*time.Hour + 31*time.Minute + 31707*time.Millisecond
)

// batch collects the records of decisions, each made on the effects of those before.
type batch struct {
	id     string
	at     uint64 // the number of its first record
	bodies [][]byte
	bytes  int
	full   bool

	times    []int64    // at which records are tried, in Unix nanoseconds; the first is now
	views    []*overlay // the rows after the batch, for each of the times
	diverged bool       // the views differ
	held     int        // bytes of the views' changes
}

// newBatch returns an empty batch. One that is not shared needs no effects, and so only one time.
func newBatch(id string, snap *sharedSnapshot, shared bool) (*batch, error) {
	b, now := &batch{id: id, at: snap.Cursor().Revision()}, time.Now().Truncate(time.Millisecond).UnixNano()
	b.times = []int64{now}
	if shared {
		known, err := layout.Log(snap)
		if err != nil {
			return nil, err
		}
		last := now - int64(lateOffset)
		if n := len(known.Samples); n > 0 {
			last = known.Samples[n-1].UnixNano
		}
		now = max(now, last)
		b.times = []int64{now, last, now + int64(soonOffset), now + int64(lateOffset)}
	}
	b.views = slices.Repeat([]*overlay{{base: snap, next: b.at}}, len(b.times))
	return b, nil
}

// add tries the records of a decision that was made on b.views[0], and adds them. It returns false if the decision must
// wait for the next batch. An error is the decision's result, or that of its trial.
func (b *batch) add(ctx context.Context, x *Decider, c *call) (joined bool, err error) {
	if b.diverged && slices.ContainsFunc(b.views[1:], func(v *overlay) bool { return !c.reads.sameIn(v) }) {
		return false, nil
	}
	if c.err != nil || len(c.bodies) == 0 {
		return true, c.err
	}
	first, size := len(b.bodies) == 0, 0
	for _, body := range c.bodies {
		size += len(body)
	}
	if !first && (len(b.bodies)+len(c.bodies) > sharedRecords || b.bytes+size > sharedBytes) {
		return false, nil
	}
	changes, sure, err := b.try(ctx, x, c.bodies)
	if !sure && !first || err != nil {
		return sure || first, err
	}
	b.bodies, b.bytes = append(b.bodies, c.bodies...), b.bytes+size
	if b.full = !sure || len(b.times) == 1; !b.full {
		b.extend(changes, len(c.bodies))
		b.full = b.held > x.MaxBytes
	}
	return true, nil
}

// try tries records at each of the times, and returns the error of the first. sure is false if their effects are not known:
// they fail only at some times, or are too large. Only the first decision of a batch, made on committed rows, may then join.
func (b *batch) try(ctx context.Context, x *Decider, bodies [][]byte) (changes [][]store.Op, sure bool, failure error) {
	for i := range b.times {
		ops, err := x.Try(ctx, b.trial(i, bodies))
		if errors.Is(err, ErrNoRoom) || i > 0 && (err == nil) != (failure == nil) {
			return nil, false, failure
		}
		changes, failure = append(changes, ops), cmp.Or(failure, err)
	}
	return changes, true, failure
}

// trial returns the trial of records at one of the times.
func (b *batch) trial(i int, bodies [][]byte) Trial {
	t := Trial{Rows: b.views[i], Records: make([]kv.Update, len(bodies))}
	for j, body := range bodies {
		t.Records[j] = kv.Update{Value: body, Version: kv.Revision(b.views[i].next + uint64(j) + 1), UnixNano: b.times[i], Op: kv.OpPut}
	}
	if len(b.bodies) == 0 {
		t.Records[0].Key = string(AppendHeader(nil, DecisionHeader, []byte(b.id)))
	}
	if len(b.times) > 1 {
		t.RowTime = b.times[0]
	}
	return t
}

// extend adds the changes of records to each view. The views are one until they differ.
func (b *batch) extend(changes [][]store.Op, records int) {
	b.diverged = b.diverged || slices.ContainsFunc(changes[1:], func(ops []store.Op) bool { return !slices.EqualFunc(ops, changes[0], sameOp) })
	for i, ops := range changes {
		if i > 0 && !b.diverged {
			b.views[i] = b.views[0]
			continue
		}
		b.views[i] = b.views[i].with(ops, records)
		for _, op := range ops {
			b.held += updateBytes + len(op.Key) + len(op.Value)
		}
	}
}
