// Package plan compares wanted rows with a bucket's, and writes each difference on condition of the compared revision.
package plan

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Value is an encoded row.
type Value struct {
	Bytes       []byte
	ContentType string
	TTL         time.Duration
	// Expires is kv.PutOptions.Expires.
	Expires int64
}

// At returns the value as a put of key.
func (v *Value) At(key string) *kv.Update {
	return &kv.Update{Key: key, Value: v.Bytes, ContentType: v.ContentType, Op: kv.OpPut}
}

func (v *Value) sameBytes(other *Value) bool {
	return v.ContentType == other.ContentType && bytes.Equal(v.Bytes, other.Bytes)
}

// Restore gives the value the TTL of an earlier write. expires is when that ends, by the server's clock. It is zero for
// a row that its table keeps, which gets all of the TTL.
func (v *Value) Restore(ttl time.Duration, expires time.Time, log kv.LogInfo) {
	v.TTL = max(ttl, 0)
	switch {
	case ttl < 0 && log.Markers.MessageTTL:
		v.TTL = bulk.TTLNever
	case ttl > 0 && !expires.IsZero():
		v.Expires = expires.UnixNano()
	}
}

// sameTTL compares TTLs in the server's unit, or deadlines if both values have one.
func (v *Value) sameTTL(other *Value) bool {
	if v.Expires != 0 && other.Expires != 0 {
		return v.Expires == other.Expires
	}
	seconds := func(d time.Duration) time.Duration { return (max(d, 0) + time.Second - 1) / time.Second }
	return seconds(v.TTL) == seconds(other.TTL)
}

// Row is a wanted row. The caller has validated it.
type Row struct {
	Key string
	Value
	// Delete is true if the key should have no row.
	Delete bool
	// KeepsTTL is true if the row keeps its deadline. A row without a TTL always keeps one of "never", unless NoTTL is
	// true.
	KeepsTTL, NoTTL bool
	// Exact compares and writes these very bytes, apart from the status. Otherwise rows are compared as messages, keep what the
	// schema lacks, and are renewed if they expire.
	Exact bool
	// Anys says whether a row that is not Exact also keeps what the schema lacks inside an Any.
	Anys rowcodec.AnyMode
	// Source says where the row is from, for errors.
	Source string
}

// Prefix selects the keys of Table that begin with Text, if that is empty or ends in a dot, and otherwise the key Text. Without a
// Table it selects all keys that begin with Text.
type Prefix struct {
	Table *rowcodec.Table
	Text  string
}

func (p Prefix) contains(key string, of *rowcodec.Table) bool {
	if p.Table != nil && p.Text != "" && !strings.HasSuffix(p.Text, ".") {
		return key == p.Text
	}
	return strings.HasPrefix(key, p.Text) && (p.Table == nil || of != nil && of.Schema.Message == p.Table.Schema.Message)
}

// Request says what a bucket should hold.
type Request struct {
	// Tables are those of the rows. A row of none is Exact.
	Tables []*rowcodec.Table
	Rows   []Row
	// Prune selects the rows to delete unless they are in Rows.
	Prune []Prefix
	// AllowStrays accepts the rows for which IsStray is true.
	AllowStrays bool
	// TakeOwned allows writing and deleting the rows of sessions.
	TakeOwned bool
	// RefuseTwins refuses a row whose key is another spelling of a row's host, path or range.
	RefuseTwins bool
	// AllowDuplicates skips the checks of unique indexes and of twins.
	AllowDuplicates bool
	// Validate, if not nil, checks a changed row together with its stored status. Write calls it too, for several rows at once.
	Validate func(*rowcodec.Table, *kv.Update) error
	// Progress, if not nil, is called with the number of keys read.
	Progress func(read int)
	// Kept, if not nil, returns the rows that a bucket in that state has evicted, or nil if they don't matter.
	Kept func(context.Context, kv.LogInfo) Kept
	// Rivals may be nil.
	Rivals Rivals
	// Spares, if not nil, reports whether the wanted row at an index must leave the key's last message in place.
	Spares func(row int, t *rowcodec.Table, last *Stored) bool
}

// Rivals returns the rows that may contradict wanted ones, in a bucket in the state log. It spares Make the listing of
// their table, unless ok is false. The query lacks its indexes.
type Rivals func(ctx context.Context, log kv.LogInfo, q *gate.Query) (_ []gate.Rival, ok bool)

// isOneRow reports whether the request is about a single row.
func (r *Request) isOneRow() bool { return len(r.Rows) == 1 && len(r.Prune) == 0 }

// Stored is a key's last message. It is zero if there is none.
type Stored struct {
	Value
	Op       kv.Op
	Revision uint64
	UnixNano int64
	// IsBurial reports whether the message is the delete that a node writes after a row expires.
	IsBurial bool
}

// Exists reports whether the key has a row.
func (s Stored) Exists() bool { return s.Op == kv.OpPut }

// At returns the message as that of key.
func (s *Stored) At(key string) *kv.Update {
	u := s.Value.At(key)
	u.Op, u.Version, u.UnixNano, u.TTL, u.Expires = s.Op, kv.Revision(s.Revision), s.UnixNano, s.TTL, s.Expires
	return u
}

// Change is one write of a plan.
type Change struct {
	Kind  Kind
	Key   string
	Table *rowcodec.Table // may be nil
	// Row is an index of Request.Rows, or -1 for a pruned row.
	Row int
	Old Stored
	New Value
	// Purge makes a Delete remove the key's history too.
	Purge bool
	// Unit, unless it is 0, is shared by changes that are stored in one atomic batch of their own, or not at all. Only
	// a plan that is not Atomic may have units, each of at most UnitLimit changes.
	Unit int
	// Held is true for a Conflict that another change of the unit has caused.
	Held bool
	// Write sets State and Revision. A Done delete has no revision if the row has expired meanwhile.
	State    State
	Revision uint64

	wanted      *Row // nil for a pruned row, and in a plan from Of
	keepsStatus bool // a write of the status alone is no conflict
}

// Plan holds the differences between wanted rows and a bucket. It is for one goroutine.
type Plan struct {
	// Changes has the puts in key order, and then the deletes.
	Changes   []Change
	Unchanged int
	// Owned has the keys that are not pruned because sessions own them.
	Owned []string
	// Extra has the keys of the wanted rows that keep fields which the schema lacks. Shared has them instead if the table is
	// plain JSON, where such members usually belong to other programs.
	Extra, Shared []string
	// Invalid has the keys of the rows that are as wanted, but that nodes reject.
	Invalid []string
	// Expired has the keys of the wanted rows that are left out, since their Expires has passed.
	Expired []string
	// Spared has the keys that differ from the wanted rows, and that Request.Spares has left out.
	Spared []string
	// Atomic is true if Write tries one atomic batch. The caller may clear it. Write does if that batch can't be stored.
	Atomic bool
	// Log is the bucket's state before it was read.
	Log kv.LogInfo
	// Newest is the newest compared message that needs no change.
	Newest kv.KeyVersion

	bucket   kv.Bucket
	has      capability.Bucket
	request  Request         // zero in a plan from Of
	kept     Kept            // nil unless the plan may meet kept rows
	evicted  map[string]bool // see isEvicted
	validate func(*rowcodec.Table, *kv.Update) error
	shares   []LargeChangeError // of each pruned prefix, and of all rows
}

// Of returns a plan of changes that the caller has decided on, from reads after log. It sorts and retains changes.
func Of(ctx context.Context, b kv.Bucket, log kv.LogInfo, changes []Change) (*Plan, error) {
	p := &Plan{bucket: b, has: capability.OfBucket(b), Log: log, Changes: changes}
	return p, p.arrange(ctx)
}

// arrange sorts the changes and sets Atomic.
func (p *Plan) arrange(ctx context.Context) (err error) {
	slices.SortFunc(p.Changes, func(a, b Change) int {
		return cmp.Or(byStage(&a, &b), strings.Compare(a.Key, b.Key))
	})
	n, limit := len(p.Changes), p.maxBatch()
	if n == limit {
		if limit, err = p.maxOps(ctx); err != nil {
			return err
		}
	}
	p.Atomic = n <= max(limit, 1)
	return nil
}

// maxOps returns the most operations of an atomic batch.
func (p *Plan) maxOps(ctx context.Context) (int, error) {
	limit := p.maxBatch()
	if p.has.Fencer == nil || limit == 0 {
		return limit, nil
	}
	_, err := p.has.Fencer.FenceRecord(ctx)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return limit, nil
	}
	return limit - 1, err // the fence's check takes a message
}

// maxBatch returns the most messages of an atomic batch, or 0 if the bucket allows none.
func (p *Plan) maxBatch() int {
	switch isNATS := p.has.Bulk != nil; {
	case p.has.Batcher == nil, p.Log.Mirror, isNATS && !p.Log.Batches:
		return 0
	case isNATS:
		return p.has.Bulk.MaxBatch()
	}
	return kv.MaxBatch
}

// Ops returns the changes that are not Done, for the gate. indexes returns gate.Op.Indexes.
func (p *Plan) Ops(indexes func(*rowcodec.Table) *index.Table) (ops []gate.Op) {
	for i := range p.Changes {
		if c := &p.Changes[i]; c.State != Done {
			op := gate.Op{BatchOp: c.Op(), Table: c.Table, Old: c.Old.At(c.Key), IsPlanned: true}
			op.Indexes = indexes(c.Table)
			ops = append(ops, op)
		}
	}
	return ops
}

// Count returns the number of changes of a kind.
func (p *Plan) Count(k Kind) (n int) {
	for i := range p.Changes {
		if p.Changes[i].Kind == k {
			n++
		}
	}
	return n
}

// CheckSize returns a *LargeChangeError if the plan empties a pruned prefix, or changes a large share of one or of all compared rows.
func (p *Plan) CheckSize() error {
	for _, s := range p.shares {
		if s.Empty && s.Changed > 0 || isLarge(s.Changed, s.Rows) {
			return &s
		}
	}
	return nil
}

// CheckLimits returns a *kv.BatchError for the first of Changes whose key, TTL or size a NATS bucket would refuse.
func (p *Plan) CheckLimits(ctx context.Context) error {
	if p.has.Bulk == nil || len(p.Changes) == 0 {
		return nil
	}
	ops := make([]kv.BatchOp, len(p.Changes))
	for i := range p.Changes {
		ops[i] = p.Changes[i].opToSend()
	}
	return p.has.Bulk.Check(ctx, ops, p.Atomic && len(ops) > 1)
}

// checkLog returns an error unless the bucket is the one that was compared, and has the revision seen.
func (p *Plan) checkLog(ctx context.Context, seen uint64) error {
	seen = max(seen, p.Log.Last)
	switch now, err := p.bucket.Info(ctx); {
	case err != nil:
		return err
	case !now.Created.Equal(p.Log.Created):
		return staleError{fmt.Errorf("bucket %q was re-created: %w", now.Bucket, kv.ErrLogReplaced)}
	case now.Last < seen && !now.Mirror:
		return staleError{fmt.Errorf("bucket %q went back from revision %d to %d: %w", now.Bucket, seen, now.Last, kv.ErrLogRewound)}
	}
	return nil
}

// drops reports whether folds remove the expired rows of t, which may be nil.
func drops(t *rowcodec.Table) bool {
	return t != nil && t.Schema.OnAgeOut == foldv1.OnAgeOut_ON_AGE_OUT_DROP
}
