package follower

import (
	"context"
	"log/slog"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/internal/store/safety"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// Config configures a Follower. The caller validates it and fills in the defaults.
type Config struct {
	Watcher kv.Watcher
	Scope   kv.Scope
	Handler Handler
	// Deriver is set if the store gets updates that are computed from those received.
	Deriver Deriver
	// Journal, if set, is called on the worker before each Handler.BeginCommit. The store then records the TTLs of all rows.
	Journal func(Upcoming)
	// Parting learns what the watch delivers, and compares a mirror with its origin. It may be nil.
	Parting *diverge.Tracker
	// Store is optional. It supplies the position to resume from; without it Resume and Identity do.
	Store    store.Store
	Resume   kv.Cursor
	Identity kv.LogIdentity

	// Reader, together with Store, enables repairs and audits.
	Reader repair.Log
	Repair repair.Options
	// NewRepairer, in place of Reader, supplies the repairs of a log that can't be listed. Its watches must need no audits.
	NewRepairer func(repair.Folder) Repairer
	// RetryRejected, if set, passes stored values through the Handler again. It is called once the follower has caught up, so that
	// a value which breaks the program can be replaced first. The follower is hydrated only afterwards.
	RetryRejected func(context.Context, repair.Folder) error
	// Adopted is the report of the repair that has made the store from an artifact's files just before, or nil.
	Adopted *repair.Report
	// Fits checks an artifact before it is restored; nil accepts any.
	Fits func(store.Snapshot) (repair.Fit, error)
	// Tables says which rows go when their values age out; it needs a Reader. MirroredKeys covers their keys, and MirroredID
	// changes with the set of those tables.
	Tables       repair.Tables
	MirroredKeys kv.Scope
	MirroredID   string
	// EndsWithTTL, if not nil, is true for the keys whose rows outlive an eviction, but not their own TTL. It needs a
	// Reader. EndingTables is the store's record of those tables; see layout.MetaEndsWithTTL.
	EndsWithTTL  func(key string) bool
	EndingTables string
	// Owned reports whether a row names a session. It is set only if every table has an owner or drops rows; see newlog.go.
	Owned func(*kv.Update) bool
	// InTable reports whether a key matches a table, and Accepts whether a table accepts a put. Both are nil for a
	// fold without tables.
	InTable func(key string) bool
	Accepts func(*kv.Update) bool
	// Keeps reports whether a key is of a table that keeps its evicted rows. It is nil for a fold without tables.
	Keeps func(key string) bool
	// KeptTables has those tables.
	KeptTables []kept.Table
	// Unchosen has the KeptTables in Scope for which the program has not said what a limit means.
	Unchosen []kept.Table
	// HasPeers is true if somebody makes an Attempt whenever Status.Filling is true.
	HasPeers bool
	// Safety keeps a copy of the store from before a recovery. IsSecret reports whether a key's table has secrets. Both
	// may be nil.
	Safety   *safety.Keeper
	IsSecret func(key string) bool
	// CreateBucket, if not nil, creates the bucket unless it exists.
	CreateBucket func(context.Context) error

	// Limits bounds batches and retries. New sets its HasStore, Windowed, Extends, CanRepair and AuditsUnproven.
	Limits machine.Config
	// Window, if not 0, is how long a flush waits for more updates.
	Window time.Duration
	// ShutdownTimeout bounds the last flush.
	ShutdownTimeout time.Duration
	// ClosesLate lets Run return before the server has deleted its consumer. The caller must call AwaitLastWatch.
	ClosesLate bool
	// Abandon, if not nil, cuts ShutdownTimeout short when it ends.
	Abandon context.Context
	// Fatal reports whether an error of Handler.RunHooks stops the follower without a retry.
	Fatal func(error) bool
	// KeepRetrying lifts Limits.MaxFailures for errors that may pass, and waits after a refused repair (refusal.go).
	KeepRetrying bool

	Events   Events
	Logger   *slog.Logger
	Watchdog *Watchdog
}

// Repairer repairs a store that can't resume from its cursor, as repair.Repairer does.
type Repairer interface {
	Repair(context.Context, repair.Request, *repair.Report) (repair.Outcome, error)
	Progress() (repair.Progress, bool)
}

// Events are optional callbacks. All run on the loop's goroutine.
type Events struct {
	WatchOpened func(after kv.Cursor, info kv.LogInfo)
	WatchLost   func(error)
	// Committed is called after Handler.Publish, before Status shows the new cursor.
	Committed   func(Commit)
	FlushFailed func(err error, failures int)
	// BeforeHydrated is called just before Status.Hydrated becomes true, and Hydrated just after.
	BeforeHydrated func()
	Hydrated       func(kv.Cursor)
	RepairStarted  func(reason error)
	RepairDone     func(*repair.Report)
	AuditDone      func(*repair.Report)
	// Stopped is called after the final status is published, before Done is closed.
	Stopped func(kv.Cursor, error)
}

// Commit describes a flush that has succeeded.
type Commit struct {
	Cursor kv.Cursor
	// Moved reports whether the cursor changed.
	Moved bool
	// Identity identifies the log that Cursor belongs to.
	Identity       kv.LogIdentity
	Updates, Bytes int
	// Hooks and Store are the time spent in each, over all attempts.
	Hooks, Store time.Duration
}
