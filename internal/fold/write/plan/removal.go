package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/runtime/kv"
)

// removalRequests limits the unconditional deletes in flight.
const removalRequests = 64

// RemovalRequest selects the rows of a table that are to be deleted, whatever their values.
type RemovalRequest struct {
	Table *rowcodec.Table
	// Filter is a subject filter for their keys. Without a wildcard, it is the only key.
	Filter string
	// Selects reports whether a key that matches Filter is one of them.
	Selects func(key string) bool
	// Purge also erases the earlier values of all keys that match Filter.
	Purge bool
	// FindOwned has Removal.Owned set, for which the values must be read.
	FindOwned bool
}

// FilterUnder returns the subject filter for the keys of t that begin with some whole tokens. If prefix is neither
// empty nor ends in a dot, it is a whole key.
func FilterUnder(t *schema.Table, prefix string) string {
	if prefix != "" && !strings.HasSuffix(prefix, ".") {
		return prefix
	}

	var rest []string
	given := min(strings.Count(prefix, "."), len(t.Pattern)-1) // a tail has any number of tokens
	for _, token := range t.Pattern[given:] {
		switch {
		case token.Var < 0:
			rest = append(rest, token.Literal)
		case t.Vars[token.Var].Tail:
			rest = append(rest, ">")
		default:
			rest = append(rest, "*")
		}
	}
	return prefix + strings.Join(rest, ".")
}

// Removal holds the deletes of a RemovalRequest. It is for one goroutine.
type Removal struct {
	// Plan has the deletes of the keys that the bucket has a message for.
	Plan *Plan
	// Rows counts the rows to delete, and Owned those of them that sessions own.
	Rows, Owned int
	// Log is the bucket's state. It covers all that the bucket has evicted before the listing ended.
	Log kv.LogInfo

	request RemovalRequest
	// last has the operation of each listed key's last message.
	last map[string]kv.Op
	// kept has the keys of the rows that only nodes have.
	kept map[string]bool
}

// ListRemoval lists the keys in the bucket, or in a mirror's origin. It writes no row.
func ListRemoval(ctx context.Context, b kv.Bucket, request RemovalRequest) (*Removal, error) {
	ctx = bucket.ForWrite(ctx)
	b, err := bulk.OriginOf(ctx, b)
	if err != nil {
		return nil, err
	}
	log, err := readOriginLog(ctx, b, "delete all")
	if err != nil {
		return nil, err
	}

	r := &Removal{Log: log, request: request, last: map[string]kv.Op{}, kept: map[string]bool{}}
	listed, err := r.list(ctx, b)
	for n := 1; n < attempts && errors.Is(err, kv.ErrWatchLost) && pause(ctx, n) == nil; n++ {
		listed, err = r.list(ctx, b)
	}
	if err == nil && eviction.Of(log.Retention).Evicts() {
		r.Log, err = b.Info(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("list the keys: %w", err)
	}

	changes := make([]Change, 0, len(listed))
	for key, s := range listed {
		r.last[key] = s.Op
		c := Change{Kind: Delete, Key: key, Table: request.Table, Row: -1, Old: s, Purge: request.Purge}
		if s.Exists() {
			r.Rows++
		}
		if s.Exists() && request.FindOwned && sessionOf(&c) != "" {
			r.Owned++
		}
		if needsRemoval(s.Op, request.Purge) {
			changes = append(changes, c)
		}
	}
	if r.Plan, err = Of(ctx, b, log, changes); err != nil {
		return nil, err
	}
	r.Plan.Atomic = false // a pipeline is quicker, and no row depends on another
	return r, nil
}

// needsRemoval reports whether a listed key gets a write. The bucket may have earlier values behind a delete marker.
func needsRemoval(last kv.Op, purge bool) bool {
	return last == kv.OpPut || (purge && last != kv.OpPurge)
}

func (r *Removal) list(ctx context.Context, b kv.Bucket) (map[string]Stored, error) {
	scope, err := kv.Prefixes(r.Prefix())
	if err != nil {
		return nil, err
	}
	listing := bulk.Listing{Scope: scope, NoValues: !r.request.FindOwned || r.request.Table.Schema.Owner == nil}
	if endsInWildcard := len(r.Prefix())+1 == len(r.request.Filter); !endsInWildcard {
		listing.Filter = r.request.Filter
	}

	listed := map[string]Stored{}
	return listed, List(ctx, b, listing, func(key string, s Stored) {
		if r.selects(key) {
			listed[key] = s
		}
	})
}

// Prefix returns the text with which all selected keys begin.
func (r *Removal) Prefix() string { return erase.Range(r.request.Filter).Prefix() }

func (r *Removal) selects(key string) bool {
	return rowcodec.MatchesFilter(r.request.Filter, key) && kv.RemovableKey(key) == nil && r.request.Selects(key)
}

// MayMissRows reports whether nodes may serve selected rows that the bucket has evicted. The caller must then pass the
// keys of a node's rows to AddKept.
func (r *Removal) MayMissRows() bool {
	t := r.request.Table
	keeps := t.Schema.Owner == nil && !drops(t)
	keepsExpired := t.Schema.OutlivesTTLs && eviction.Of(r.Log.Retention).HasEvicted()
	return keeps && (eviction.LimitReached(r.Log) || keepsExpired)
}

// Lacks reports whether a key is selected, and the listing has found neither a value nor a delete marker for it.
func (r *Removal) Lacks(key string) bool {
	return bucket.LeavesRow(r.last[key]) && !r.kept[key] && r.selects(key)
}

// AddKept adds the delete of a node's row, if the bucket lacks it.
func (r *Removal) AddKept(key string) {
	if r.Lacks(key) {
		r.kept[strings.Clone(key)] = true
		r.Rows++
	}
}

// Ops returns the deletes for the gate.
func (r *Removal) Ops() []gate.Op {
	ops := make([]gate.Op, 0, len(r.Plan.Changes)+len(r.kept))
	for i := range r.Plan.Changes {
		ops = append(ops, gate.Op{BatchOp: r.Plan.Changes[i].Op(), Table: r.request.Table, IsPlanned: true})
	}
	for _, key := range r.unlisted() {
		ops = append(ops, gate.Op{BatchOp: r.deleteOf(key), Table: r.request.Table, IsPlanned: true})
	}
	if marker, ok := r.marker(); ok {
		ops = append(ops, gate.Op{BatchOp: marker, Table: r.request.Table, IsPlanned: true})
	}
	return ops
}

// unlisted returns the keys of the kept rows for which the plan has no change.
func (r *Removal) unlisted() (keys []string) {
	for key := range r.kept {
		if last, isListed := r.last[key]; !isListed || !needsRemoval(last, r.request.Purge) {
			keys = append(keys, key)
		}
	}
	return keys
}

func (r *Removal) deleteOf(key string) kv.BatchOp {
	return kv.BatchOp{Kind: kv.BatchDelete, Key: key, Purge: r.request.Purge}
}

// marker returns the write that has nodes erase the selected keys which the bucket no longer knows.
func (r *Removal) marker() (_ kv.BatchOp, isNeeded bool) {
	if isOneKey := r.Prefix() == r.request.Filter; isOneKey {
		return r.deleteOf(r.request.Filter), r.request.Purge
	}
	return r.deleteOf(erase.Range(r.request.Filter).MarkerKey()), r.request.Purge
}

// Removed is the result of Removal.Write. It is valid after an error too.
type Removed struct {
	// Rows counts the rows that are known to be deleted.
	Rows int
	// Result counts all writes. Its First is not set.
	Result
}

// Write sends the deletes. progress may be nil.
//
// It sends many deletes as a plan, since conditional writes can be pipelined. A key that has changed since the listing
// is then deleted without a condition, as a kept row is. The marker comes last, when the deletes have made room for it.
func (r *Removal) Write(ctx context.Context, fenced gate.Fenced, progress func(done, total int)) (Removed, error) {
	var done Removed
	var err error
	usesPlan := r.usesPlan()
	if usesPlan {
		o := WriteOptions{Fenced: fenced, SkipConflicts: true, EqualConflicts: true, Progress: progress}
		done.Result, err = r.Plan.Write(ctx, o)
	}

	rest := r.unlisted()
	for i := range r.Plan.Changes {
		switch c := &r.Plan.Changes[i]; {
		case !usesPlan, c.State == Conflict:
			rest = append(rest, c.Key)
		case c.State == Done && r.hadRow(c.Key):
			done.Rows++
		}
	}
	if err == nil {
		err = r.deleteEach(ctx, fenced, rest, &done)
	}
	if marker, ok := r.marker(); ok && err == nil {
		rows := done.Rows // the marker of a single key is its second purge
		if err = r.deleteEach(ctx, fenced, []string{marker.Key}, &done); err != nil {
			err = fmt.Errorf("the rows are deleted, but nodes may keep earlier values: %w", err)
		}
		done.Rows = rows
	}
	return done, err
}

// usesPlan is false for a few deletes, which take one round trip without it. Only a conditional delete takes an invalid
// key.
func (r *Removal) usesPlan() bool {
	isInvalid := func(c Change) bool { return kv.ValidKey(c.Key) != nil }
	return len(r.Plan.Changes) > removalRequests || slices.ContainsFunc(r.Plan.Changes, isInvalid)
}

func (r *Removal) hadRow(key string) bool { return r.last[key] == kv.OpPut || r.kept[key] }

// deleteEach deletes keys unconditionally, up to the first failure, and adds the outcomes to done.
func (r *Removal) deleteEach(ctx context.Context, fenced gate.Fenced, keys []string, done *Removed) error {
	var mu sync.Mutex
	g, failed := errgroup.WithContext(ctx) // writes in flight outlast a failure, so that they are counted
	g.SetLimit(removalRequests)
	for _, key := range keys {
		if failed.Err() != nil {
			return errors.Join(g.Wait(), ctx.Err())
		}
		g.Go(func() error {
			version, err := r.Plan.gate(fenced).Send(ctx, r.deleteOf(key))

			mu.Lock()
			defer mu.Unlock()
			switch {
			case errors.Is(err, kv.ErrOutcomeUnknown):
				done.Unknown++
			case err == nil:
				done.Written, done.Last = done.Written+1, max(done.Last, version.Seq())
				if r.hadRow(key) {
					done.Rows++
				}
			}
			return err
		})
	}
	return g.Wait()
}
