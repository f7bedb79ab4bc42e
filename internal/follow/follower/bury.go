package follower

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// A server does not record in its files that one value has replaced another. After a crash it works that out again from
// the messages that are left:
//
//	revision 7   key = old
//	revision 8   key = old, with a TTL   replaces revision 7, and expires
//	crash                                the server has revision 7 again, without a TTL
//
// So when a row expires that has replaced a longer-lived value, a node buries it: it writes an ordinary delete marker,
// on condition that the key has nothing newer. The server's own markers would not do, since they expire too.

const (
	// buryStagger is the mean time between the nodes of a fleet. The first one's markers spare the others.
	buryStagger = 20 * time.Millisecond
	// maxUnburied bounds the memory of a node that can't keep up.
	maxUnburied = 1 << 17
)

// shortenings finds the puts of one commit that replace a longer-lived value.
type shortenings struct {
	rows store.Getter
	// written has the keys that the commit has changed so far. A key without a row has nil.
	written map[string]*layout.Lifetime
}

// newShortenings returns nil if no update has a TTL.
func newShortenings(rows store.Getter, batches []*Batch) *shortenings {
	for _, b := range batches {
		if slices.ContainsFunc(b.Updates, func(u kv.Update) bool { return u.TTL > 0 }) {
			return &shortenings{rows: rows, written: map[string]*layout.Lifetime{}}
		}
	}
	return nil
}

// see takes the next update, and reports whether it is such a put. s may be nil.
func (s *shortenings) see(u *kv.Update) (bool, error) {
	switch {
	case s == nil, u.Op == kv.OpAgedOut:
		return false, nil
	case u.Op != kv.OpPut:
		s.written[u.Key] = nil
		return false, nil
	}

	now := &layout.Lifetime{Deadline: u.Deadline()}
	old, isKnown := s.written[u.Key]
	s.written[u.Key] = now
	if now.Deadline != 0 && !isKnown {
		stored, found, err := layout.ReadLifetime(s.rows, u.Key)
		if err != nil || !found {
			return false, err
		}
		old = &stored
	}
	if now.Deadline != 0 && old != nil {
		now.IsShortened = old.IsShortened || old.Deadline == 0 || old.Deadline > now.Deadline
	}
	return now.IsShortened, nil
}

// grave is an expired row that needs a marker. Any revision after its own is of another row.
type grave struct {
	// log is its number among the fold's Logs.
	log      uint32
	revision uint64
	deadline int64
}

// graves has those rows. It is safe for concurrent use.
type graves struct {
	mu   sync.Mutex
	rows map[string]grave
	// isDigging is true while a goroutine writes the markers. isDenied is true once the user may not.
	isDigging, isDenied bool
}

// forget drops the keys that the log has a later message for.
func (g *graves) forget(b *Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := 0; len(g.rows) > 0 && !b.Injected() && i < len(b.Updates); i++ {
		if u := &b.Updates[i]; u.Reason != kv.ReasonMaxAge {
			delete(g.rows, u.Key)
		}
	}
}

// next returns the rows that are left. Without any, it ends the turn of the goroutine.
func (g *graves) next() map[string]grave {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isDigging = len(g.rows) > 0
	return maps.Clone(g.rows)
}

func (g *graves) has(key string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.rows[key] != grave{}
}

// end drops a key, or all keys for good if the user may not write.
func (g *graves) end(key string, isDenied bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.rows, key)
	if isDenied {
		g.isDenied, g.rows = true, nil
	}
}

// mayBury reports whether a key without a message surely has no row. Under a fence only its holder may write, and the
// nodes of a mirror leave it to those of the origin.
func (f *Follower) mayBury(log kv.LogInfo) bool {
	return f.logHas.Bulk != nil && !log.Mirror && !log.Fenced && !f.Policy(log.Retention).HasKeptRows()
}

// noteGraves records the rows that need a marker, before a sweep makes its changes.
func (f *Follower) noteGraves(changes []repair.Change, log kv.LogInfo) (err error) {
	for i := 0; i < len(changes) && err == nil && f.mayBury(log); i++ {
		if c := &changes[i]; c.Op == kv.OpAgedOut {
			err = f.noteGrave(c.Key, c.Expect.Seq(), log.ServerTime.UnixNano())
		}
	}
	return err
}

// noteMarkedGraves is noteGraves for the rows that the server's markers remove, before those are committed.
func (f *Follower) noteMarkedGraves(updates []kv.Update) (err error) {
	for i := 0; f.notes.hasTTLs && f.mirrors() && i < len(updates) && err == nil; i++ {
		u := &updates[i]
		isMarker := u.Reason == kv.ReasonMaxAge && !u.Version.IsUnknown()
		if isMarker && f.cfg.Tables.KindOf(u.Key) == protocol.RowMirrored && f.mayBury(f.log.latest.Load().info) {
			err = f.noteGrave(u.Key, u.Version.Seq(), u.UnixNano+protocol.ExpiryGrace)
		}
	}
	return err
}

// noteGrave records a key if its row needs a marker at a server time.
func (f *Follower) noteGrave(key string, revision uint64, now int64) error {
	life, _, err := layout.ReadLifetime(f.cfg.Store, key)
	row := grave{log: f.Logs().Updates, revision: revision, deadline: life.Deadline}
	if life.IsShortened && life.Deadline <= now && f.sweeper.graves.add(key, row) {
		f.wg.Go(f.buryAll)
	}
	return err
}

// add reports whether the caller must start the goroutine.
func (g *graves) add(key string, row grave) (starts bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isDenied || len(g.rows) >= maxUnburied {
		return false
	}
	if g.rows == nil {
		g.rows = map[string]grave{}
	}
	g.rows[key] = row
	starts, g.isDigging = !g.isDigging, true
	return starts
}

// buryAll writes markers until none is left. Each node takes the keys in another order.
func (f *Follower) buryAll() {
	g, nodes := &f.sweeper.graves, f.log.latest.Load().info.Consumers
	pause := jitter.Below(time.Duration(max(nodes, 1)) * buryStagger)
	for ; backoff.Sleep(f.ctx, pause) == nil; pause = sweepPace + jitter.Below(sweepPace) {
		left := g.next()
		if len(left) == 0 {
			return
		}
		for key, row := range left {
			if s := f.Status(); !s.IsWatching() {
				break
			}
			if !g.has(key) {
				continue
			}
			err := f.bury(f.ctx, key, row)
			isDenied := f.logHas.Bulk.IsDenied(err)
			if err != nil && !isDenied && !errors.Is(err, kv.ErrConflict) {
				break
			}
			g.end(key, isDenied)
		}
	}
}

// bury writes a marker, unless the key has a message that is newer than the row that has expired.
func (f *Follower) bury(ctx context.Context, key string, row grave) error {
	b, ok := f.cfg.Watcher.(kv.Bucket)
	if !ok || !f.mayBury(f.log.latest.Load().info) {
		return nil
	}
	last, err := b.Entry(ctx, key)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return err
	}
	// Only the time shows a new log that the fold has yet to notice.
	isLater := last.Op != kv.OpAgedOut && (last.Version.Seq() > row.revision || last.UnixNano > row.deadline)
	if isLater || f.Logs().Bucket != row.log {
		return nil
	}
	at := bucket.WhileEvicted(kv.BatchDelete, last.Version)
	_, err = b.Delete(bucket.AsBurial(ctx), key, kv.DeleteOptions{At: at})
	return err
}
