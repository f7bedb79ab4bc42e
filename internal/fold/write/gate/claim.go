package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/fold/write/claims"
	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file sends a write so that no other one can give its unique values to another row. For each value, the write
// either expects a revision at which its row has that value, or has checked it and has a claim of package unique.

const (
	// claimPatience limits the time for which a write begins again.
	claimPatience = 30 * time.Second
	// A put that has missed its row's revision busyMisses times asks for a share.
	busyMisses = 2
	// shortFlight is the least time that a write gets to be sent in, whatever the bucket's duplicate window is.
	shortFlight = time.Second
)

// memoOf returns nil if the bucket that stores the writes can't have claims.
func memoOf(ctx context.Context, b kv.Bucket) (*unique.Memo, error) {
	origin, err := bulk.OriginOf(ctx, b)
	if nats, ok := origin.(bulk.Bucket); ok && err == nil {
		if log, ok := nats.Bulk().(bucket.ClaimLog); ok {
			return unique.MemoOf(log, origin.Name()), nil
		}
	}
	return nil, err
}

// claimant makes the attempts of one write, or of one part of a plan.
type claimant struct {
	*admission
	own   *claims.Write // may be nil
	match *uint64
	// checked is nil unless the caller has checked the values itself.
	checked *checked
	// next, if not nil, returns the operations for another attempt, since some of a part may be stored.
	next func() *admission

	isContested bool
	// reread has the rows that an attempt has read. misses counts how often a put has missed a row's revision.
	reread map[string]unique.Row
	misses map[string]int
	// late counts the attempts that have outlasted their claims. slack is how long the next one may do so.
	late  int
	slack time.Duration

	// These are of the last attempt. keeps has bucket.Claim.Keeps, and shared the keys that rely on an earlier share.
	wants       []unique.Want
	keeps       map[string]uint64
	shared      []string
	sharedUntil time.Time
	attempt     *unique.Attempt // nil if it wants no claim
	sentAt      time.Time       // by the server's clock
}

// write sends the operations until they are stored or refused.
func (c *claimant) write(ctx context.Context, send Send) (last kv.Version, err error) {
	var began time.Time
	for attempt := 0; ; attempt++ {
		attemptAt := time.Now()
		c.sortValues()
		claims, err := c.claim(ctx)
		if attempt == 0 { // the first check may have listed a large table
			began = time.Now()
		}
		if err == nil {
			c.sentAt = c.serverTime()
			last, err = send(bucket.WithClaims(ctx, claims))
		}

		switch {
		case err == nil:
			c.noteWritten(claims, last.Seq())
			return last, nil
		case errors.Is(err, kv.ErrOutcomeUnknown):
			return last, err
		case claims != nil && len(claims.Rows) > 0 && c.mayPassWithout(ctx, err):
			return send(ctx)
		case time.Since(began) > claimPatience:
			return last, err
		case errors.Is(err, bucket.ErrRowChanged):
			err = c.readRows(ctx, slices.Collect(maps.Keys(c.keeps)))
		case errors.Is(err, bucket.ErrClaimed):
			err = c.prepareContest(ctx, attempt, claims, time.Since(attemptAt))
		default:
			return last, err
		}
		if err == nil {
			c.memo, err = c.currentMemo(ctx)
		}
		if err != nil {
			return last, c.failCheck(&c.values[0], err)
		}
		if c.next != nil {
			c.admission = c.next()
		}
	}
}

// currentMemo returns the memo for another attempt, which is a new one after a reconnect.
func (c *claimant) currentMemo(ctx context.Context) (*unique.Memo, error) {
	memo, err := memoOf(ctx, c.Bucket)
	if memo == nil {
		return c.memo, err
	}
	return memo, nil
}

// mayPassWithout reports whether a write may have failed only for the size of its claims, or for a condition that a
// fenced bucket without batches can't check.
func (c *claimant) mayPassWithout(ctx context.Context, err error) bool {
	origin, _ := bulk.OriginOf(ctx, c.Bucket) // the write has just found it
	nats, ok := origin.(bulk.Bucket)
	isFull := ok && (nats.Bulk().IsFull(err) || nats.Bulk().IsAccountFull(err))
	hasFurtherMessages := errors.As(err, new(*kv.BatchSizeError)) // markers, or the check of a fence
	isUnsupported := len(c.keeps) > 0 && errors.As(err, new(*kv.UnsupportedError))
	return isFull || hasFurtherMessages || isUnsupported || errors.Is(err, bucket.ErrTooLarge)
}

// prepareContest follows an attempt whose claims have failed. Those are nil if it was not sent.
func (c *claimant) prepareContest(ctx context.Context, attempt int, claims *bucket.Claims, took time.Duration) error {
	wasContested := c.isContested
	c.isContested = true
	if claims.HaveEnded() {
		// After an outage the next attempt is in time. On a slow link none is, and a late write is better than none.
		c.late++
		if c.late >= 2 {
			c.slack = 2 * took
		}
		return nil
	}
	if !wasContested {
		return nil
	}
	return backoff.Sleep(ctx, backoff.Shorten(backoff.Double(time.Millisecond, attempt, 100*time.Millisecond)))
}

// sortValues decides how each value is protected.
func (c *claimant) sortValues() {
	c.wants, c.keeps, c.shared, c.sharedUntil, c.attempt = nil, nil, nil, time.Time{}, nil
	var old unique.Row
	for i := range c.values {
		v := &c.values[i]
		op := &c.ops[v.at]
		v.isChecked = false
		if op.AllowsDuplicates {
			continue
		}
		if i == 0 || c.values[i-1].at != v.at {
			old = c.replaced(op)
		}

		isKept := slices.Contains(old.Values, v.Value)
		if isKept && op.Kind != kv.BatchPut {
			continue
		}
		until, wasBusy := c.memo.Share(op.Key, v.Tuple)
		isBusy := (wasBusy || c.misses[op.Key] >= busyMisses) && c.match == nil
		switch {
		case !until.IsZero() && c.takers[v.Tuple] == 1:
			c.shared = append(c.shared, op.Key)
			if c.sharedUntil.IsZero() || until.Before(c.sharedUntil) {
				c.sharedUntil = until
			}
		case isKept && !isBusy:
			if c.keeps == nil {
				c.keeps = map[string]uint64{}
			}
			c.keeps[op.Key] = old.Revision
		default:
			v.isChecked = true
			c.wants = append(c.wants, unique.Want{Key: op.Key, Tuple: v.Tuple, AsShare: isKept})
		}
	}
}

// replaced returns the row that op replaces, as far as that is known without a request.
func (c *claimant) replaced(op *Op) (row unique.Row) {
	if op.Kind == kv.BatchCreate {
		return row
	}
	if reread, ok := c.reread[op.Key]; ok {
		return reread
	}

	old := op.Old
	if own, ok := c.Rows.(OwnRows); ok && old == nil {
		old = own.Value(op.Key)
	}
	if old != nil {
		row = unique.Row{Revision: old.Version.Seq(), Values: c.valuesKeptBy(op, old)}
	} else if !c.follows(op.Indexes, op.Key) {
		row = c.memo.Table(op.Indexes, op.Table.Schema).Written(op.Key)
	}
	expectsAnother := op.Kind == kv.BatchUpdate && !op.IsPlanned && op.At.Seq() != row.Revision
	if expectsAnother || c.revives(op, row.Deadline) {
		return unique.Row{}
	}
	return row
}

// follows is OwnRows.Follows, or false for a writer without a node.
func (a *admission) follows(x *index.Table, prefix string) bool {
	own, ok := a.Rows.(OwnRows)
	return ok && own.Follows(x, prefix)
}

// noteWritten remembers what the next write would have to read. last is the revision of the last operation.
func (c *claimant) noteWritten(claims *bucket.Claims, last uint64) {
	if c.attempt != nil {
		c.attempt.NoteStored()
	}
	for i := range c.ops {
		op := &c.ops[i]
		if !op.Indexes.HasUnique() || op.Table.Schema.Owner != nil { // a session may leave a write out
			continue
		}
		if id := claims.Of(op.Key).ID; id != "" {
			c.memo.NoteRow(id)
		}
		if isSingle := len(c.ops) == 1 && c.next == nil; isSingle && !c.follows(op.Indexes, op.Key) {
			row := unique.Row{Revision: last}
			if op.Put.TTL > 0 {
				row.Deadline = cmp.Or(op.Put.Expires, c.sentAt.Add(op.Put.TTL).UnixNano())
			}
			for _, v := range c.values {
				row.Values = append(row.Values, v.Value)
			}
			c.memo.Table(op.Indexes, op.Table.Schema).NoteWritten(op.Key, row)
		}
	}
}

// StoreReceipts stores the receipts that the writers of a bucket have put off. Usually there are none.
func StoreReceipts(ctx context.Context, b kv.Bucket) {
	if nats, ok := b.(bulk.Bucket); ok {
		if log, ok := nats.Bulk().(bucket.ClaimLog); ok {
			if memo, ok := log.Memo().Load().(*unique.Memo); ok {
				memo.StoreReceipts(ctx)
			}
		}
	}
}

// noteFreed follows a stored write, which may have freed a value that this process has just reserved.
func (g *Gate) noteFreed(ctx context.Context, ops []Op) {
	var memo *unique.Memo
	for i := range ops {
		op := &ops[i]
		if !op.Indexes.HasUnique() || op.Kind == kv.BatchCreate {
			continue
		}
		if memo == nil {
			if memo, _ = memoOf(ctx, g.Bucket); memo == nil {
				return
			}
		}
		memo.NoteWritten(op.Key, func(tuple string) bool {
			isIt := func(v index.Value) bool { return v.Tuple == tuple }
			return op.Kind != kv.BatchDelete &&
				slices.ContainsFunc(op.Indexes.ValuesOf(op.Key, op.Value, op.Put.ContentType), isIt)
		})
	}
}

// unreadPuts returns the keys of the puts that want a claim, although their rows may have the value already.
func (c *claimant) unreadPuts() (keys []string) {
	for _, want := range c.wants {
		op := &c.ops[c.byKey[want.Key]]
		if _, isRead := c.reread[op.Key]; !isRead && op.Old == nil && op.Kind != kv.BatchCreate {
			keys = append(keys, op.Key)
		}
	}
	return slices.Compact(keys)
}

// readRows adds some rows to reread.
func (c *claimant) readRows(ctx context.Context, keys []string) error {
	rows := make([]unique.Row, len(keys))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(oldReads)
	for i, key := range keys {
		reads.Go(func() error {
			last, err := c.lastMessage(ctx, key)
			if err == nil {
				rows[i] = unique.Row{Revision: last.Version.Seq(), Values: c.valuesKeptBy(&c.ops[c.byKey[key]], last)}
			}
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return err
	}

	if c.reread == nil {
		c.reread, c.misses = map[string]unique.Row{}, map[string]int{}
	}
	for i, key := range keys {
		c.reread[key] = rows[i]
		expected := c.keeps[key]
		if expected == 0 || expected == rows[i].Revision {
			continue
		}
		c.misses[key]++
		if c.checked != nil { // the caller has not checked a value that the row had
			c.checked.upTo = min(c.checked.upTo, expected)
		}
	}
	return nil
}

// claim checks the values that sortValues has selected, and returns the claims, which are nil if it needs none.
func (c *claimant) claim(ctx context.Context) (*bucket.Claims, error) {
	if len(c.wants)+len(c.keeps)+len(c.shared) == 0 {
		return nil, nil
	}
	claims := &bucket.Claims{Rows: map[string]bucket.Claim{}}
	if len(c.wants) > 0 {
		var err error
		if claims, err = c.claimWanted(ctx); err != nil {
			return nil, err
		}
	}

	for _, key := range c.shared {
		claims.Rows[key] = claims.Of(key)
	}
	for key, revision := range c.keeps {
		claims.Rows[key] = bucket.Claim{ID: claims.Of(key).ID, Keeps: revision}
	}
	if len(c.shared) > 0 && (claims.Until.IsZero() || c.sharedUntil.Before(claims.Until)) {
		claims.Until = c.sharedUntil
	}
	if !claims.Until.IsZero() {
		claims.Until = claims.Until.Add(max(c.slack, shortFlight-c.memo.Epochs().Flight(), 0))
	}
	return claims, nil
}

func (c *claimant) claimWanted(ctx context.Context) (*bucket.Claims, error) {
	first := &c.values[slices.IndexFunc(c.values, func(v uniqueValue) bool { return v.isChecked })]
	attempt, err := c.memo.Begin(ctx, c.wants, unique.Options{IsContested: c.isContested, Match: c.match})
	if err != nil {
		return nil, c.failCheck(first, err)
	}
	if err := c.findDuplicates(ctx, attempt); err != nil {
		return nil, c.failCheck(first, err)
	}
	if err := c.checkUnique(ctx, c.own); err != nil {
		return nil, err
	}
	if attempt.IsBlocked {
		clear(c.misses) // an existing duplicate may be what has the share, and a condition needs none
		return nil, c.failCheck(first, cmp.Or(c.readRows(ctx, c.unreadPuts()), bucket.ErrClaimed))
	}

	claims, err := attempt.Claim(ctx)
	if err != nil {
		return nil, c.failCheck(first, err)
	}
	c.attempt = attempt
	if !attempt.HasShares() && len(c.shared) == 0 && c.match == nil && c.next == nil {
		claims.Renew = c.renew
	}
	return claims, nil
}

// renew implements bucket.Claims.Renew. The rows that have a claim on their message must stay the same.
func (c *claimant) renew(ctx context.Context) (_ *bucket.Claims, err error) {
	if c.memo, err = c.currentMemo(ctx); err != nil {
		return nil, err
	}
	c.isContested = true
	claims, err := c.claim(ctx)
	c.attempt = nil // if it has shares, it is not the one that is stored
	if err == nil && (claims.Renew == nil || claims.Until.IsZero()) {
		err = bucket.ErrClaimed
	}
	if err != nil { // it is not the outcome of the write, whose first attempt may be stored
		return nil, fmt.Errorf("renew the claims of its unique values: %v", err)
	}
	return claims, nil
}
