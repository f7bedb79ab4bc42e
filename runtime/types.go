package runtime

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// SupportsGen1 is referenced by generated code, so that it compiles only against a runtime that supports it.
const SupportsGen1 = true

// Aliases of the types of lower packages that most programs need.
type (
	// Bucket is a KV bucket to follow and write to. natskv.Open returns one.
	Bucket = kv.Bucket
	// Store is a fold's local storage. pebblestore.Open and logstore.Open return one.
	Store = store.Store
	// Cursor is a resume position.
	Cursor = kv.Cursor
	// Scope is the part of a bucket that a fold follows.
	Scope = kv.Scope
	// RawEntry is one unparsed message of the bucket.
	RawEntry = kv.Update
	// Op is what an update did to its key.
	Op = kv.Op
	// Reason is the cause of an update.
	Reason = kv.Reason

	// ConflictError reports a write refused because the key's revision was not the expected one.
	ConflictError = kv.ConflictError
	// ExistsError reports a create of a key that has a value.
	ExistsError = kv.ExistsError
	// ExpiredError reports that messages after the cursor have been evicted. It matches ErrCursorExpired.
	ExpiredError = kv.ExpiredError
	// LogChangedError reports a log that is not the one the cursor came from; it matches ErrLogReplaced or ErrLogRewound.
	LogChangedError = kv.LogChangedError
	// RepairOptions configure the repair of a fold that can't resume from its cursor.
	RepairOptions = repair.Options
	// RepairLog is the part of Bucket that a repair uses.
	RepairLog = repair.Log
	// RepairReport describes one repair or audit.
	RepairReport = repair.Report
	// RefusedError reports a repair that could not be proved safe. It matches ErrRepairRefused and the error that ended the
	// watch.
	RefusedError = repair.RefusedError
)

// The values of RepairOptions.Mode.
const (
	RepairAuto     = repair.Auto
	RepairRelist   = repair.Relist
	RepairRestore  = repair.Restore
	RepairOff      = repair.Off
	RepairContinue = repair.Continue
)

const (
	OpPut     = kv.OpPut
	OpDelete  = kv.OpDelete
	OpPurge   = kv.OpPurge
	OpAgedOut = kv.OpAgedOut

	ReasonUser   = kv.ReasonUser
	ReasonMaxAge = kv.ReasonMaxAge
	ReasonPurge  = kv.ReasonPurge
	ReasonRemove = kv.ReasonRemove
	ReasonRepair = kv.ReasonRepair
)

// AllKeys returns the default scope, the whole bucket.
func AllKeys() Scope { return kv.AllKeys() }

// Prefixes returns the scope of the keys that begin with any of the prefixes.
func Prefixes(prefixes ...string) (Scope, error) { return kv.Prefixes(prefixes...) }

// Revision is a position in the bucket's log.
type Revision interface{ Seq() uint64 }

// Seq is a bare stream sequence as a Revision.
type Seq uint64

// Seq returns s as an integer.
func (s Seq) Seq() uint64 { return uint64(s) }

// Rev is the revision of one key, as a conditional Update or Delete takes it. The zero value is no revision. It has no
// JSON form, so send its Seq.
// One that a fold has returned is refused once that fold knows that the bucket was re-created or restored since.
type Rev[K Key] struct {
	key K
	revision
}

// NewRev returns the revision of key at a stream sequence. A writer takes it for one of its fold's present rows.
func NewRev[K Key](key K, seq uint64) Rev[K] { return Rev[K]{key, revision{seq: seq}} }

// Key returns the key that the revision belongs to.
func (r Rev[K]) Key() K { return r.key }

// KeyString returns [KeyString] of the key, for code that takes the revisions of any table.
func (r Rev[K]) KeyString() string { return KeyString(r.key) }

// Seq returns the stream sequence, or 0 for no revision.
func (r Rev[K]) Seq() uint64 { return r.seq }

// String returns the NATS key and the stream sequence, such as "route.acme.shop@5", or "no revision".
// The text is for logs. To store or send a revision, use [Rev.Seq].
//
//go:noinline
func (r Rev[K]) String() string { return formatRevision(r.KeyString(), r.seq) }

// Row is a row with its metadata.
type Row[K Key, V proto.Message] struct {
	Key K
	// Value belongs to the caller. It is nil under KeysOnly.
	Value V
	// Rev is the revision of Value.
	Rev Rev[K]
	// Time is the server's time of that revision.
	Time time.Time
	// Expires is the server's time at which the row's TTL ends, or zero for never. In a table with ON_AGE_OUT_DROP, the
	// bucket's max age counts too.
	Expires time.Time
	// Stale is set when the bucket's newest value of the key was rejected, and Value is the last accepted one.
	Stale *Rejection
}

// Prefix selects the rows whose key begins with given parts. Generated functions such as RouteByTenant return one.
type Prefix[K Key] struct{ raw rawPrefix }

type rawPrefix struct {
	_    [0]func() // not comparable
	text string
	err  error
	// isAll tells the prefix of a table whose keys begin with a variable from the zero value.
	isAll bool
}

// String returns the prefix of NATS keys. For an invalid prefix it returns "!(reason)", which a scope refuses.
func (p Prefix[K]) String() string { return p.raw.text }

// Bound is one end of a Range.
type Bound[K Key] struct {
	key  K
	kind boundKind
}

type boundKind uint8

const (
	boundNone boundKind = iota
	boundIncl
	boundExcl
)

// Incl returns a bound that includes k.
func Incl[K Key](k K) Bound[K] { return Bound[K]{key: k, kind: boundIncl} }

// Excl returns a bound that excludes k.
func Excl[K Key](k K) Bound[K] { return Bound[K]{key: k, kind: boundExcl} }

// Unbounded returns an open bound.
func Unbounded[K Key]() Bound[K] { return Bound[K]{} }

// ErrNoOld is returned by Event.Old if the earlier value was not kept; see WithOld.
var ErrNoOld = errors.New("old value not kept")
