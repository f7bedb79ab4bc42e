package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/write/claims"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

// This file passes the commands' writes through package gate. The rows come from a running node, or else from a listing
// of the table.

// underFence returns gate.Gate.Fenced for a token, which may be "".
func underFence(b kv.Bucket, token string) gate.Fenced {
	return runtime.WithFencingToken(token).(gate.Token).Fenced(b)
}

// gateFlags override the gate's rules. --force does not, since an undo always needs that.
type gateFlags struct{ allowDuplicates, ignoreLostBucket bool }

func (f *gateFlags) addGateFlags(c *cobra.Command) {
	addAllowDuplicates(c, &f.allowDuplicates)
	c.Flags().BoolVar(&f.ignoreLostBucket, "ignore-lost-bucket", false,
		"go by the bucket even if a running node has writes that it has lost")
}

func addAllowDuplicates(c *cobra.Command, allow *bool) {
	c.Flags().BoolVar(allow, "allow-duplicates", false,
		"write a row even if another has its unique value, or another spelling of its key")
}

// askedRows implements gate.Rows for one command and one bucket. It is for one goroutine.
type askedRows struct {
	gateFlags
	nodes *runningNodes
	warn  func(text string)
	// hasListed is true if the command has just compared its rows with the table, so that no listing is of use.
	hasListed bool

	// isSilent is true once no node has answered a query.
	isSilent bool
	// askedAt is the bucket's last revision before the first query, or nil.
	askedAt *uint64
	indexes map[*rowcodec.Table]*index.Table
	claims  claims.Set
}

// indexesOf returns gate.Op.Indexes. t may be nil.
func (r *askedRows) indexesOf(t *rowcodec.Table) *index.Table {
	if t == nil || r.allowDuplicates {
		return nil
	}
	if r.indexes == nil {
		r.indexes = map[*rowcodec.Table]*index.Table{}
	}
	if _, ok := r.indexes[t]; !ok {
		r.indexes[t], _ = index.Compile(t, nil) // the schema has been checked
	}
	return r.indexes[t]
}

// admit applies the gate's rules to ops, which it may change. label names a row.
func (r *askedRows) admit(ctx context.Context, ops []gate.Op, label func(key string) string) error {
	refusal := gate.Gate{Bucket: r.nodes.bucket, Rows: r}.Check(ctx, ops)
	return explainRefusal(ops, label, "nothing was written", refusal)
}

// parts claims the unique values of operations that admit has passed. listedAt is the revision as of which the command
// has compared them with the table itself, or 0.
func (r *askedRows) parts(ops []gate.Op, label func(key string) string, listedAt uint64) *gate.Parts {
	checkedTo := uint64(math.MaxUint64) // without a query, no value is new
	if r.hasListed {
		checkedTo = listedAt
	} else if r.askedAt != nil {
		checkedTo = *r.askedAt
	}
	explain := func(err error) error { return explainRefusal(ops, label, "that row was not written", err) }
	return gate.Gate{Bucket: r.nodes.bucket}.Parts(ops, explain).CheckedTo(checkedTo)
}

// explainRefusal returns the command's error for one of the gate, which may be nil. outcome begins its hint.
func explainRefusal(ops []gate.Op, label func(key string) string, outcome string, refusal error) error {
	refusals := gate.Refusals(refusal)
	if len(refusals) == 0 {
		return nil
	}

	hint := outcome + "; to store the duplicate anyway, add --allow-duplicates"
	key, err := refusals[0].Key, namingRival(refusals[0].Err, label)
	switch {
	case !errors.Is(err, gate.ErrDuplicate):
		return err
	case len(ops) > 1 || ops[0].IsPlanned:
		return failure(hint, "%s: %w", label(key), err)
	}
	return failure(hint, "%w", err)
}

// namingRival adds the other row to a *gate.DuplicateError.
func namingRival(err error, label func(key string) string) error {
	if duplicate, ok := errors.AsType[*gate.DuplicateError](err); ok {
		return fmt.Errorf("%w: %s has the same value in the unique index %s",
			gate.ErrDuplicate, label(gate.RivalOf(duplicate)), duplicate.Index)
	}
	return err
}

// checkNotLost refuses a command that goes by what the bucket has, if a recovery would keep its wrong result.
func (r *askedRows) checkNotLost(ctx context.Context) error {
	if r.ignoreLostBucket || !r.nodes.standing(ctx).IsLost {
		return nil
	}
	const hint = "nothing was written; run `fold recover \"$STORE\"` with the directory of that node, and then this " +
		"command again; to go by the bucket anyway, add --ignore-lost-bucket"
	const text = "bucket %q was re-created or restored, and lacks writes that a running node has (%s)"
	return failure(hint, text, r.nodes.bucket.Name(), r.nodes.standing(ctx).Survivor)
}

func (r *askedRows) Check(ctx context.Context, ops []gate.Op) (int, error) {
	isConditional := func(op gate.Op) bool {
		return op.Kind == kv.BatchCreate || op.Kind == kv.BatchUpdate || !op.At.IsUnknown()
	}
	if i := slices.IndexFunc(ops, isConditional); i >= 0 {
		return i, r.checkNotLost(ctx)
	}
	return 0, nil
}

func (r *askedRows) Rivals(ctx context.Context, q *gate.Query) ([]gate.Rival, error) {
	log, err := r.nodes.bucket.Info(ctx)
	if err != nil {
		return nil, err
	}
	if r.askedAt == nil {
		r.askedAt = &log.Last
	}
	var standing peers.Standing
	var asking sync.WaitGroup // beside a tool that subscribes to all subjects, each question takes a second
	asking.Go(func() { standing = r.nodes.standing(ctx) })
	answer, isAnswered := r.ask(ctx, log, q)
	asking.Wait()

	if standing.IsLost {
		ofSurvivor, _ := r.nodes.peers(r.nodes.bucket.Name(), 0).Rivals(ctx, 0, q)
		answer.Rivals = append(answer.Rivals, ofSurvivor.Rivals...)
	}
	if isAnswered || r.hasListed {
		return answer.Rivals, nil
	}
	listed, err := r.list(ctx, q)
	if r.nodes.bucket.Bulk().IsDenied(err) { // a user that may only write needs no other right
		r.warn("duplicates are not checked, since no node has answered and this NATS user may not read the table")
	} else if err != nil {
		const hint = "no node has answered, so the command reads the table; give it a longer --timeout, " +
			"or skip the check with --allow-duplicates"
		return nil, &cli.Error{Code: codeOf(err), Err: err, Advice: hint}
	}
	return append(answer.Rivals, listed...), nil
}

// forPlan implements plan.Rivals.
func (r *askedRows) forPlan(ctx context.Context, log kv.LogInfo, q *gate.Query) ([]gate.Rival, bool) {
	q.Indexes = r.indexesOf(q.Table)
	answer, ok := r.ask(ctx, log, q)
	return answer.Rivals, ok && !answer.Rejects
}

// ask asks the nodes that follow the log, and then those of the named bucket. A mirror has its origin's revisions.
func (r *askedRows) ask(ctx context.Context, log kv.LogInfo, q *gate.Query) (answer gate.Answer, ok bool) {
	if r.isSilent {
		return answer, false
	}
	answer, ok = r.nodes.peers(log.Bucket, transport.End(log).Log).Rivals(ctx, log.Last, q)
	if !ok && r.nodes.named != r.nodes.bucket {
		if mirror, err := r.nodes.named.Info(ctx); err == nil && !mirror.Filtered {
			answer, ok = r.nodes.peers(mirror.Bucket, transport.End(mirror).Log).Rivals(ctx, log.Last, q)
		}
	}
	r.isSilent = !ok
	return answer, ok
}

// list answers a query from the table's rows in the bucket, and from those that the nodes keep.
func (r *askedRows) list(ctx context.Context, q *gate.Query) (all []gate.Rival, _ error) {
	table, match := q.Table.Schema, q.Matcher()
	prefixes := q.Prefixes()
	scope, err := kv.Prefixes(prefixes...)
	if err != nil {
		return nil, err
	}
	read := gate.Read{Prefixes: prefixes, Found: map[string]bool{}, Needs: table.Accepts}
	mayBeKept := table.KeepsEvictedRows() && r.nodes.keptRows().MayEvict(ctx)
	err = r.nodes.bucket.Bulk().List(ctx, bulk.Listing{Scope: scope}, func(u *kv.Update) {
		all = append(all, match(u)...)
		if mayBeKept {
			read.Found[u.Key] = !bucket.LeavesRow(u.Op)
		}
	})
	if err != nil || !mayBeKept {
		return all, err
	}

	err = r.nodes.keptRows().Each(ctx, read, func(u *kv.Update) {
		for _, rival := range match(u) {
			rival.Served = gate.Served{Revision: u.Version.Seq(), UnixNano: u.UnixNano, Outlasts: true}
			all = append(all, rival)
		}
	})
	return all, err
}

func (r *askedRows) IsLost(ctx context.Context, _ gate.Served) bool {
	return r.nodes.standing(ctx).IsLost
}

// A command gives the gate the row that it has read, and has neither a store nor other writes in flight.

func (*askedRows) Row(string) gate.Served        { return gate.Served{} }
func (*askedRows) AwaitExpiries(context.Context) {}
func (*askedRows) Log() (kv.LogInfo, bool)       { return kv.LogInfo{}, false }
func (*askedRows) LogNumber() uint32             { return 0 }

func (r *askedRows) Claim(all []claims.Claim) *claims.Write {
	return r.claims.Begin(all, claims.Position{})
}
