package gate

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/fold/write/claims"
	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// Op is an operation with what the rules need to know about it.
type Op struct {
	// BatchOp is to be sent. Admit may change its options and its value.
	kv.BatchOp
	// Table may be nil for an operation with the Lifetime Given.
	Table *rowcodec.Table
	// Indexes is nil if the operation is not checked against other rows.
	Indexes *index.Table
	// Old is the key's row or last message if the caller has read it, and otherwise nil.
	Old      *kv.Update
	Lifetime Lifetime
	// Patch, if not nil, returns the value with which an update replaces old.
	Patch func(old *kv.Update) []byte
	// AllowsDuplicates skips the check of its unique values, but not that of its spelling.
	AllowsDuplicates bool
	// IsPlanned is true for a change of a plan or a revert, which may be sent again with another condition.
	IsPlanned bool
	// Session is nil if the writer has none, or the table has no owner.
	Session *sessions.Session
	// Kept is the row that the operation replaces, if the caller has found that it is evicted.
	Kept *KeptRow

	// Revision is set by a successful Write. It is 0 for a delete that its session has left out. IsRepeat is true for a
	// create that was left out, since the session has an equal row at that revision.
	Revision uint64
	IsRepeat bool

	// isLeftOut is true for a delete that its session has not sent. It frees no value and no spelling.
	isLeftOut bool
}

// Gate has the rules for the writes to one bucket.
type Gate struct {
	Bucket kv.Bucket
	// Rows is nil for a writer without a node.
	Rows Rows
	// Warn, if not nil, is told that a table's unique values are checked only against its recent writes.
	Warn func(table string, why error)

	// Keeper is nil if only the bucket counts. IsEvicted, if not nil, is true for the keys that are known to have a kept
	// row.
	Keeper    Keeper
	IsEvicted func(key string) bool
	// Fenced is required for sending.
	Fenced Fenced
	// Sending, if not nil, is told of each attempt of Write, and returns the function that gets its result.
	Sending func(ops []kv.BatchOp) (sent func(last kv.Version, err error))
}

// Write is some operations that are stored together.
type Write struct {
	Ops []Op
	// IsBatch is false for a single write, which needs no atomic batch. Match and Checks are those of kv.Batch.
	IsBatch bool
	Match   *uint64
	Checks  []kv.Check

	// Sent is set by a successful Write. It has the operations that were stored, as their sessions have sent them.
	Sent []kv.BatchOp
}

// Send sends admitted operations. It must pass its context to the bucket, and may be called again after an error.
type Send func(ctx context.Context) (last kv.Version, _ error)

// Write takes w along the whole path, and returns the last revision. A refusal is a *kv.BatchError, or several of them.
func (g Gate) Write(ctx context.Context, w *Write) (last kv.Version, err error) {
	for err = errLeftOut; err == errLeftOut; {
		last, err = g.admitAndSend(ctx, w)
	}
	if err == nil && w.Match == nil { // the caller's next Match may expect this batch to be the last
		g.noteFreed(ctx, w.Ops)
	}
	return last, err
}

func (g Gate) admitAndSend(ctx context.Context, w *Write) (last kv.Version, err error) {
	a := &admission{Gate: g, ops: w.Ops, mayClaim: true}
	pass, err := a.admit(ctx)
	if err != nil {
		return last, err
	}
	defer func() { pass.End(last.Seq(), err) }()

	send := func(ctx context.Context) (kv.Version, error) { return a.sendInSessions(ctx, w) }
	if a.memo == nil {
		return a.sendVerified(ctx, send)
	}
	return (&claimant{admission: a, own: pass.claim, match: w.Match}).write(ctx, send)
}

// Admit applies the rules to the operations of a plan. Each error is a *kv.BatchError, or several of them. After a
// success, the caller must send ops through Parts, and end the pass.
func (g Gate) Admit(ctx context.Context, ops []Op) (Pass, error) {
	return (&admission{Gate: g, ops: ops}).admit(ctx)
}

func (a *admission) admit(ctx context.Context) (Pass, error) {
	if err := CheckOutsideTransaction(ctx, a.Bucket); err != nil && len(a.ops) > 0 {
		return Pass{}, a.refuse(0, err)
	}
	if nats, ok := a.Bucket.(bulk.Bucket); ok && a.mayClaim {
		if err := nats.Bulk().AwaitConnection(ctx); err != nil {
			return Pass{}, bucket.NotWritten(err)
		}
	}
	if err := a.checkNode(ctx); err != nil {
		return Pass{}, err
	}
	if err := a.keepMembers(ctx); err != nil {
		return Pass{}, err
	}
	if err := a.settleDeadlines(ctx); err != nil {
		return Pass{}, err
	}
	if mayHaveRivals, err := a.prepareSearches(ctx); !mayHaveRivals {
		return Pass{}, err
	}

	pass := a.claim()
	if a.memo == nil && len(a.values) > 0 {
		a.checkedTo = a.checkedUpTo(ctx)
	}
	err := a.findRivals(ctx)
	if err == nil {
		err = a.checkSpellings(ctx)
	}
	if err == nil && a.memo == nil { // otherwise each attempt checks them
		err = a.checkUnique(ctx, pass.claim)
	}
	if err != nil {
		pass.End(0, err)
		return Pass{}, err
	}
	return pass, nil
}

// Check is Admit for operations that are not sent yet.
func (g Gate) Check(ctx context.Context, ops []Op) error {
	pass, err := g.Admit(ctx, ops)
	pass.End(0, kv.ErrNotWritten)
	return err
}

// Pass keeps the node's other writes from taking the unique values of admitted operations.
type Pass struct {
	claim *claims.Write
	rows  Rows
}

// End records the outcome. last is the highest revision that was written, or 0. A plan may have one beside an error.
func (p Pass) End(last uint64, err error) {
	switch {
	case p.claim == nil:
	case errors.Is(err, kv.ErrOutcomeUnknown):
		p.claim.Unknown()
	case err == nil, last != 0:
		p.claim.Stored(claims.Position{Log: p.rows.LogNumber(), Revision: last})
	default:
		p.claim.Failed()
	}
}

// admission is the state of one call of Admit.
type admission struct {
	Gate
	ops []Op
	// mayClaim is true if the operations are sent at once. memo is nil unless they then have claims.
	mayClaim bool
	memo     *unique.Memo
	// isOpen, if not nil, is true for the keys of further operations, which a plan has yet to send.
	isOpen func(key string) bool

	// byKey has the position of each operation. What those rows hold now does not count, so swaps work.
	byKey map[string]int
	// values has the unique values of all operations, and takers counts the operations with each.
	values []uniqueValue
	takers map[string]int
	// queries has one element for each table. twins and duplicates have its results, by a key and by a tuple.
	queries           []*Query
	twins, duplicates map[string][]Rival
	sawExpired        bool
	// checkedTo is the result of checkedUpTo, or 0.
	checkedTo uint64
}

func (a *admission) refuse(i int, err error) error {
	return &kv.BatchError{Index: i, Key: a.ops[i].Key, Err: err}
}

// row is Rows.Row.
func (a *admission) row(key string) Served {
	if a.Rows == nil {
		return Served{}
	}
	return a.Rows.Row(key)
}

func (a *admission) checkNode(ctx context.Context) error {
	if a.Rows == nil {
		return nil
	}
	if i, err := a.Rows.Check(ctx, a.ops); err != nil {
		return a.refuse(i, err)
	}
	return nil
}

// lastMessage returns a key's last message, which is zero if it has none. It reads the origin, since a mirror may be
// behind.
func (a *admission) lastMessage(ctx context.Context, key string) (*kv.Update, error) {
	origin, err := bulk.OriginOf(ctx, a.Bucket)
	if err != nil {
		return nil, err
	}
	last, err := bucket.CurrentEntry(ctx, origin, key)
	return &last.Update, err
}

// Rows is what a node serves. A writer has its own node, and a command asks a running one.
type Rows interface {
	// Check applies the rules that only the node knows: that its bucket is not lost, and who owns a row. It returns the
	// position of the operation that it refuses.
	Check(ctx context.Context, ops []Op) (int, error)
	// Row returns the zero value if the node has no row, or can't tell.
	Row(key string) Served
	// Rivals returns the rows that may contradict some operations.
	Rivals(ctx context.Context, q *Query) ([]Rival, error)
	// IsLost reports whether the bucket has lost a row that it lacks, or has an earlier message for.
	IsLost(ctx context.Context, row Served) bool
	// AwaitExpiries waits briefly until the node has removed its expired rows.
	AwaitExpiries(ctx context.Context)
	// Log returns the bucket's state as the node has last read it, and false if it has not.
	Log() (kv.LogInfo, bool)
	// Claim returns claims.Set.Begin, and LogNumber the number of the log that the bucket has now.
	Claim([]claims.Claim) *claims.Write
	LogNumber() uint32
}

// OwnRows are the Rows of a writer's own node.
type OwnRows interface {
	Rows
	// Value returns the message of a row, or nil if the node has none.
	Value(key string) *kv.Update
	// Follows reports whether the node has some indexes, and gets all writes under a prefix.
	Follows(x *index.Table, prefix string) bool
	// ServerTime returns the node's estimate of it.
	ServerTime() time.Time
	// Settled waits briefly for the node to settle head, and returns the revision that it has settled. It returns false
	// if the node's rows are of another log.
	Settled(ctx context.Context, head kv.LogInfo) (uint64, bool)
}

// Served is a row of a node.
type Served struct {
	// Revision and UnixNano are those of the key's newest value. IsRejected is true if the node serves an earlier one.
	Revision   uint64 `json:"revision,string"`
	UnixNano   int64  `json:"unix_nano,string"`
	IsRejected bool   `json:"rejected,omitempty"`
	// HasExpired is true if the node is about to remove the row. Outlasts is true if it goes on serving the row after
	// the bucket has removed the value.
	HasExpired bool `json:"expired,omitempty"`
	Outlasts   bool `json:"outlasts,omitempty"`

	// MeetsConditions is true if the node's conditional writes then go by the row too.
	MeetsConditions bool `json:"-"`
	// TTL is kv.Update.Lifetime. Value and ContentType are set only if that is positive.
	TTL         time.Duration `json:"-"`
	Value       []byte        `json:"-"`
	ContentType string        `json:"-"`
}

// Exists reports whether there is a row.
func (s Served) Exists() bool { return s.Revision != 0 }

// Refusals returns the parts of an error of Admit, which may be nil.
func Refusals(err error) (all []*kv.BatchError) {
	switch e := err.(type) {
	case *kv.BatchError:
		return []*kv.BatchError{e}
	case interface{ Unwrap() []error }:
		for _, part := range e.Unwrap() {
			all = append(all, Refusals(part)...)
		}
	}
	return all
}
