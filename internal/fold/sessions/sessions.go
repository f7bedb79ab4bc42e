// Package sessions implements sessions, which own rows, the election of a bucket's writer, elections by name, and locks.
//
// Heartbeats are in a second bucket that folds don't follow:
//
//	session.<id>                  "live", rewritten by its owner, and at last "ended"
//	cleaner.<tables>.<n>          the name of the process in lease n, or "ended"
//	leader                        the leader's token, with " ended" once it has resigned
//	session.elect.<name>.leader   the same for an election by name
//	session.elect.<name>.scope    the prefixes that its leader reconciles; see Scopes
//	session.elect.<name>.lock     the token of a lock's holder, until a second after its release
//
// A session's heartbeat replaces only "live", conditionally, so a session's end is final. Cleaners delete rows only after it,
// and only at the revision that named the session. Any number of cleaners is therefore safe; the leases only limit the work.
// The keys of past sessions and leases are removed. No session's heartbeat replaces an absent key either.
package sessions

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Bucket is a bucket that supports sessions and elections.
type Bucket interface {
	kv.Bucket
	kv.Coordinator
}

// Tables describes the owned tables of a bucket. Its functions are called concurrently.
type Tables struct {
	Bucket Bucket
	// Scope covers their keys.
	Scope kv.Scope
	// ID is a key token that is equal for processes with the same owned tables.
	ID string
	// OwnerOf returns the owner field of a put, or "" if it is not a row of these tables.
	OwnerOf func(*kv.Update) string
	// SameRow reports whether two puts of a key decode to equal rows.
	SameRow func(a, b *kv.Update) bool
	// Delete is Bucket.Delete under the bucket's fence.
	Delete func(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error)
	Log    *slog.Logger
	Tasks  *task.Group
	Roles  *Roles
	// Local is the node's fold.
	Local Local

	tidier   tidier
	revivals revivals
	names    names
	sessions atomic.Int32  // those that are open
	opened   chan struct{} // wakes the standby when there is a first one
	// changes counts the reports of a changed log, and followed is its value when the fold last opened a watch.
	changes, followed atomic.Uint64
	// watched describes the bucket as it was then. It is nil before the first watch.
	watched atomic.Pointer[kv.LogInfo]
	// open has the sessions that are not closed.
	open sessionSet
}

// sessionSet is safe for concurrent use. A sync.Map would be compiled again in each importer. See docs/adr/tables.md.
type sessionSet struct {
	mu  sync.Mutex
	has map[*Session]bool
}

func (set *sessionSet) add(s *Session) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.has == nil {
		set.has = map[*Session]bool{}
	}
	set.has[s] = true
}

func (set *sessionSet) remove(s *Session) {
	set.mu.Lock()
	defer set.mu.Unlock()
	delete(set.has, s)
}

func (set *sessionSet) all() []*Session {
	set.mu.Lock()
	defer set.mu.Unlock()
	return slices.Collect(maps.Keys(set.has))
}

// LogChanged records that the bucket was re-created or rewound, so that the sessions' revisions mean nothing there.
func (t *Tables) LogChanged() {
	t.changes.Add(1)
	for _, s := range t.open.all() {
		s.logChanged()
	}
}

// WatchOpened records that the fold follows the bucket as it is now. After LogChanged, every session is then lost.
func (t *Tables) WatchOpened(info kv.LogInfo) {
	t.watched.Store(&info)
	t.revivals.noteNewWatch(trim.LogOf(t.Bucket))
	changes := t.changes.Load()
	changed := t.followed.Swap(changes) != changes
	for _, s := range t.open.all() {
		if wasMissing := s.missing.Swap(false); wasMissing || changed {
			signal(s.wake)
		}
	}
}

// WatchLost records why the fold has no watch.
func (t *Tables) WatchLost(err error) {
	for _, s := range t.open.all() {
		s.noteMissing(err)
	}
}

// report records the result of an attempt of a session or a cleaner. Losing a race for a key is no failure.
func (t *Tables) report(r *failure.Reporter, err error) {
	if errors.Is(err, errLost) || errors.Is(err, kv.ErrConflict) {
		err = nil
	}
	t.tidier.note(err)
	r.Report(err)
}

// IsSession reports whether the value of an owner field is the ID of a session.
func IsSession(owner string) bool {
	_, ok := sessionIDs.TTL(owner)
	return ok
}

const (
	sessionPrefix = "session."
	leasePrefix   = bucket.CleanerPrefix
	live, ended   = "live", "ended"
	// inFlight limits the concurrent requests of a cleaner, or of a session that is closing.
	inFlight = 64
)

// sessionIDs has a minimum TTL that lets a cleaner be late by one tick; see protocol.CountSilence.
var sessionIDs = elect.Kind{Prefix: "session", MinTTL: 3 * time.Second}

// heartbeats opens the heartbeat bucket on first use, and again after it was deleted. It is for one goroutine.
type heartbeats struct {
	of     Bucket
	create bool
	open   kv.Bucket
}

func (h *heartbeats) do(ctx context.Context, f func(kv.Bucket) error) (err error) {
	if h.open == nil {
		if h.open, err = h.of.Heartbeats(ctx, h.create); err != nil {
			return fmt.Errorf("heartbeat bucket: %w", err)
		}
	}
	if err = f(h.open); errors.Is(err, kv.ErrBucketNotFound) {
		h.open = nil
	}
	return err
}

// read returns the key's last message, or the zero Entry if there is none.
func read(ctx context.Context, b kv.Bucket, key string) (kv.Entry, error) {
	e, err := b.Entry(ctx, key)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return kv.Entry{}, nil
	}
	return e, err
}

// errLost means that a key no longer has the value that its holder wrote.
var errLost = errors.New("lost")

// renew replaces the key's value with next if it is still held, and otherwise returns errLost. It reads first, so the outcome
// of the previous call does not matter.
func renew(ctx context.Context, b kv.Bucket, key, held, next string) error {
	e, err := read(ctx, b, key)
	if err != nil {
		return err
	}
	if !protocol.SessionRenews(!e.Version.IsUnknown(), string(e.Value) != held) {
		return errLost
	}
	_, err = b.Update(ctx, key, []byte(next), e.Version, kv.PutOptions{})
	return err
}

// each calls f for the map's entries, several at a time, and stops at the first error.
func each[V any](ctx context.Context, all map[string]V, f func(ctx context.Context, key string, v V) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(inFlight)
	for key, v := range all {
		if running.Err() != nil {
			break
		}
		g.Go(func() error { return f(running, key, v) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// closeWatch closes w even if ctx has ended.
func closeWatch(ctx context.Context, w kv.Watch) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = w.Close(ctx) // the server removes an abandoned watch
}

// signal wakes the receiver of c, which has room for one signal.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// denied reports whether the server has denied a permission.
func denied(err error) bool {
	var d interface{ Denied() bool }
	return errors.As(err, &d) && d.Denied()
}

// Permanent reports whether err lasts until an operator acts.
func Permanent(err error) bool {
	return denied(err) || errors.Is(err, kv.ErrUnsupported) || errors.Is(err, kv.ErrFenceRecord)
}

// keeper is a heartbeat bucket that has settings on a server.
type keeper interface {
	Keep(*task.Group)
}

// Keep adds a task that keeps the settings of the heartbeat bucket in line with those of b, once it exists.
func Keep(g *task.Group, b Bucket) {
	tries := 0
	find := func(ctx context.Context) (task.Next, error) {
		beats, err := b.Heartbeats(ctx, false)
		if err != nil { // the session or the campaign reports it
			tries++
			return task.After(pace.Jitter(backoff.Double(time.Second, tries, task.DeniedPause))), err
		}
		if k, ok := beats.(keeper); ok {
			k.Keep(g)
		}
		return task.Next{Done: true}, nil
	}
	g.Add(task.Task{Name: "find heartbeats", Do: find, Delay: pace.Jitter(time.Second)})
}

// ContainsSession reports whether an encoded row has the ID of a session in it.
func ContainsSession(value []byte) bool { return sessionIDs.In(string(value)) }
