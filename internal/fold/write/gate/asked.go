package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
)

// This file gets kept rows from the running nodes. It serves a command, a writer without a store, and a node outside
// its scope.

// Read describes a finished read of a bucket.
type Read struct {
	Keys, Prefixes []string
	// Found is true for the keys that have a value or a delete marker.
	Found map[string]bool
	// Needs reports whether the plan may depend on a key under Prefixes.
	Needs func(key string) bool
}

// ReadOfKeys describes a read that has found none of the keys.
func ReadOfKeys(keys ...string) Read {
	return Read{Keys: keys, Needs: func(string) bool { return true }}
}

// Missing returns the keys that were not found.
func (r Read) Missing() []string {
	return slices.DeleteFunc(slices.Clone(r.Keys), func(key string) bool { return r.Found[key] })
}

// AskedNodes implements Keeper. It is safe for concurrent use.
type AskedNodes struct {
	// Bucket is the one that the user has named. If it is a mirror, the nodes of its origin are asked first, unless
	// ReadsMirror is true.
	Bucket      kv.Bucket
	ReadsMirror bool
	Tables      []*schema.Table
	// HasKeeper, if not nil, takes the place of kept.Nodes.HasKeeper.
	HasKeeper func(context.Context) bool

	// Doubts is nil for a program, which has nobody to warn. It gets an error for a row that is unconfirmed, or that
	// only a marker tells of. A command goes by the bucket then. It gets unconfirmed rows if TakesUnconfirmed is true.
	Doubts           *Doubts
	TakesUnconfirmed bool
}

// Doubts records how the questions of a command have ended.
type Doubts struct{ isAnswered, hasDoubt atomic.Bool }

// SawAll reports whether the nodes have told about every key that the command has missed in the bucket.
func (d *Doubts) SawAll() bool { return d.isAnswered.Load() && !d.hasDoubt.Load() }

// note allows a nil receiver.
func (d *Doubts) note(isAnswered, hasDoubt bool) {
	if d != nil {
		d.isAnswered.CompareAndSwap(false, isAnswered)
		d.hasDoubt.CompareAndSwap(false, hasDoubt)
	}
}

func nodesOf(b kv.Bucket) kept.Nodes {
	if nats, ok := b.(bulk.Bucket); ok {
		nodes, _ := nats.Bulk().(kept.Nodes)
		return nodes
	}
	return nil
}

// source returns the bucket that the caller reads.
func (n AskedNodes) source(ctx context.Context) (kv.Bucket, error) {
	if n.ReadsMirror {
		return n.Bucket, nil
	}
	return bulk.OriginOf(ctx, n.Bucket)
}

// keeping returns the table of a key if that keeps its evicted rows, and otherwise nil.
func (n AskedNodes) keeping(key string) *schema.Table {
	i := slices.IndexFunc(n.Tables, func(t *schema.Table) bool { return t.KeepsEvictedRows() && t.Accepts(key) })
	if i < 0 {
		return nil
	}
	return n.Tables[i]
}

// MayEvict implements Keeper. It is also true if the bucket can't be reached, so that the caller finds that out.
func (n AskedNodes) MayEvict(ctx context.Context) bool {
	if nodesOf(n.Bucket) == nil || !slices.ContainsFunc(n.Tables, (*schema.Table).KeepsEvictedRows) {
		return false
	}
	source, err := n.source(ctx)
	if err != nil {
		return true
	}
	switch hasLimit, err := nodesOf(source).HasLimit(ctx); {
	case hasLimit, err != nil:
		return true
	case n.HasKeeper != nil:
		return n.HasKeeper(ctx)
	}
	return nodesOf(source).HasKeeper(ctx)
}

// Stakes implements Keeper.
func (n AskedNodes) Stakes(ctx context.Context, ops []kv.BatchOp, isRefused bool) (map[string]Stake, error) {
	var keys []string
	for i := range ops {
		if op := &ops[i]; bucket.ExpectsNoRow(op) || (isRefused && !op.At.IsUnknown()) {
			keys = append(keys, op.Key)
		}
	}
	if len(keys) == 0 || !n.MayEvict(ctx) {
		return nil, nil
	}

	stakes := map[string]Stake{}
	if isRefused { // Find asks
		for _, key := range keys {
			stakes[key] = Stake{MayBeKept: true}
		}
		return stakes, nil
	}
	_, err := n.search(bucket.ForWrite(ctx), ReadOfKeys(keys...), func(row *kept.Row) error {
		stakes[row.Key] = Stake{MayBeKept: true}
		return nil
	})
	return stakes, err
}

// Find implements Keeper.
func (n AskedNodes) Find(ctx context.Context, reads []KeyRead, began time.Time) (map[string]*KeptRow, error) {
	var keys []string
	for _, r := range reads {
		if bucket.LeavesRow(r.Last.Op) {
			keys = append(keys, r.Key)
		}
	}
	if len(keys) == 0 || !n.MayEvict(ctx) {
		return nil, nil
	}

	rows := map[string]*KeptRow{}
	log, err := n.search(bucket.ForWrite(ctx), ReadOfKeys(keys...), n.usable(func(u *kv.Update) {
		rows[u.Key] = &KeptRow{Entry: kv.Entry{Update: *u}, Read: began}
	}))
	for _, r := range reads {
		if row := rows[r.Key]; row != nil {
			row.Marker, row.MaxAge = r.Last.Version, log.Retention.MaxAge
		}
	}
	return rows, err
}

// Serves implements Keeper.
func (AskedNodes) Serves(*KeptRow) bool { return true }

// Each calls visit with each kept row that a read of the bucket has missed.
func (n AskedNodes) Each(ctx context.Context, read Read, visit func(*kv.Update)) error {
	if len(read.Missing())+len(read.Prefixes) == 0 || !n.MayEvict(ctx) {
		return nil
	}
	_, err := n.search(ctx, read, n.usable(visit))
	return err
}

// usable returns a function that passes visit the rows on which the caller may rely.
func (n AskedNodes) usable(visit func(*kv.Update)) func(*kept.Row) error {
	return func(row *kept.Row) error {
		switch {
		case !row.Unconfirmed, n.TakesUnconfirmed:
			visit(new(row.Update()))
		case n.Doubts == nil:
			return &UnconfirmedError{Key: row.Key}
		}
		return nil
	}
}

// search must follow the read of the bucket. It returns the state of the log, if it has asked.
func (n AskedNodes) search(ctx context.Context, read Read, visit func(*kept.Row) error) (log kv.LogInfo, _ error) {
	s := kept.Search{Prefixes: read.Prefixes}
	s.Keys = slices.DeleteFunc(read.Missing(), func(key string) bool { return n.keeping(key) == nil })
	source, err := n.source(ctx)
	if err != nil || n.isFutile(source, s) {
		return log, notWritten(err)
	}
	if log, err = source.Info(ctx); err != nil {
		return log, notWritten(err)
	}
	policy, now := eviction.Of(log.Retention), cmp.Or(log.ServerTime, time.Now())
	if policy.Bounded() && !eviction.LimitReached(log) && !policy.HasEvicted() { // a limit may have been raised
		return log, nil
	}

	s.UpTo, s.First = eviction.UpTo(log), log.First
	var refusal error
	began := time.Now()
	err = s.Run(ctx, n.Ask(source, log), func(answer kept.Answer) {
		n.Doubts.note(true, answer.Incomplete)
		for _, row := range answer.Rows {
			isNeeded := !read.Found[row.Key] && n.keeping(row.Key) != nil && read.Needs(row.Key)
			if isNeeded && !policy.EndedByTTL(row.TTL, row.Age(now)) {
				n.Doubts.note(true, row.Unconfirmed)
				refusal = cmp.Or(refusal, visit(&row))
			}
		}
	})
	switch {
	case !errors.Is(err, kept.ErrNoAnswer):
		return log, cmp.Or(notWritten(err), refusal)
	case n.Doubts != nil:
		n.Doubts.note(false, true)
		return log, nil
	}

	markers, readErr := nodesOf(source).Pause(ctx, log, err, time.Since(began))
	if readErr == nil && n.isMarked(markers, s) {
		readErr = unansweredError{err}
	}
	return log, cmp.Or(notWritten(readErr), refusal)
}

func notWritten(err error) error {
	if err == nil {
		return nil
	}
	return bucket.NotWritten(err)
}

// isFutile reports whether there is nothing to ask, or no node has answered lately and the caller may go by the bucket.
func (n AskedNodes) isFutile(source kv.Bucket, s kept.Search) bool {
	if len(s.Keys)+len(s.Prefixes) == 0 {
		return true
	}
	if d := n.Doubts; d != nil {
		return d.hasDoubt.Load() && !d.isAnswered.Load()
	}
	markers, isPaused := nodesOf(source).Paused()
	return isPaused && !n.isMarked(markers, s)
}

// isMarked reports whether a marker says that some node keeps rows which the search might find.
func (n AskedNodes) isMarked(markers kept.Markers, s kept.Search) bool {
	return slices.ContainsFunc(n.Tables, func(t *schema.Table) bool {
		asked := slices.DeleteFunc(slices.Clone(s.Keys), func(key string) bool { return !t.Accepts(key) })
		standing := markers.Standing(kept.Table{Pattern: t.Key()}, append(asked, s.Prefixes...))
		return t.KeepsEvictedRows() && len(standing) > 0
	})
}

// Ask returns a function that asks the nodes which follow the log of source, and then those of the named bucket. A
// mirror has its origin's revisions. A question that takes half of a program's time counts as unanswered.
func (n AskedNodes) Ask(source kv.Bucket, log kv.LogInfo) kept.Ask {
	var patterns []string
	for _, t := range n.Tables {
		if t.KeepsEvictedRows() {
			patterns = append(patterns, t.Key())
		}
	}
	ask := func(ctx context.Context, q *kept.Question) (kept.Answer, error) {
		answer, err := nodesOf(source).Asker(log, patterns)(ctx, q)
		if !errors.Is(err, kept.ErrNoAnswer) || source == n.Bucket {
			return answer, err
		}
		mirror, err := n.Bucket.Info(ctx)
		if err != nil {
			return kept.Answer{}, err
		}
		return nodesOf(n.Bucket).Asker(mirror, patterns)(ctx, q)
	}
	if n.Doubts != nil {
		return ask
	}

	return func(ctx context.Context, q *kept.Question) (kept.Answer, error) {
		half, cancel := bucket.WithHalfTheTime(ctx)
		defer cancel()
		answer, err := ask(half, q)
		if err != nil && half.Err() != nil && ctx.Err() == nil {
			err = kept.ErrNoAnswer
		}
		return answer, err
	}
}

// unansweredError refuses a write that may depend on a kept row.
type unansweredError struct{ cause error }

func (e unansweredError) Error() string {
	return fmt.Sprintf("the bucket has evicted rows of the table, and may have evicted this one: %v", e.cause)
}

// Hint returns advice for the operator.
func (unansweredError) Hint() string {
	return "run a node that has the row in its scope, and give it and this user the role writer; " +
		"another account must share _FOLD.BUCKET.export.* and _FOLD.BUCKET.exporting.* with that of the nodes; " +
		"Put, and Delete without At, need no node"
}
