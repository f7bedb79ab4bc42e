package follower

import (
	"cmp"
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
// on condition that the key has nothing newer. The marker lasts as long as any value that could come back, which the
// server's own markers don't. A row whose TTL another client has written gets none, since the bucket may be that
// client's alone.

const (
	// buryStagger is the mean time between the nodes of a fleet. The first one's markers spare the others.
	buryStagger = 20 * time.Millisecond
	// maxUnburied bounds the memory of a node that can't keep up.
	maxUnburied = 1 << 17
)

// endBuriedRows turns burials into deletes, unless a table has its own rule for what ages out. The fold may have missed
// the write that gave the row its TTL, and would then keep the very value that the marker is meant to end.
func (f *Follower) endBuriedRows(updates []kv.Update) {
	for i := range updates {
		u := &updates[i]
		if bucket.IsBurial(u) && !f.outlivesTTL(u.Key) && f.cfg.Tables.KindOf(u.Key) != protocol.RowMirrored {
			u.Op = kv.OpDelete
		}
	}
}

// outlivesTTL reports whether a key's table keeps its rows beyond their own TTLs.
func (f *Follower) outlivesTTL(key string) bool {
	return f.cfg.Tables.Outlives != nil && f.cfg.Tables.Outlives(key)
}

// shortenings finds the puts of one commit that replace a longer-lived value.
type shortenings struct {
	rows   store.Getter
	graves *graves
	// lastsUntil has the keys that the commit has changed so far, with the latest deadline of any of their values. That
	// is 0 after a delete.
	lastsUntil map[string]int64
}

// newShortenings returns nil if no update has a TTL.
func newShortenings(rows store.Getter, g *graves, batches []*Batch) *shortenings {
	for _, b := range batches {
		if slices.ContainsFunc(b.Updates, func(u kv.Update) bool { return u.TTL > 0 }) {
			return &shortenings{rows: rows, graves: g, lastsUntil: map[string]int64{}}
		}
	}
	return nil
}

// see takes the next update. It returns the zero value unless that is such a put. s may be nil.
func (s *shortenings) see(u *kv.Update) (_ layout.Lifetime, err error) {
	deadline := u.Deadline()
	switch {
	case s == nil, isUnburiedExpiry(u):
		return layout.Lifetime{}, nil
	case u.Op != kv.OpPut:
		s.lastsUntil[u.Key] = 0
		return layout.Lifetime{}, nil
	case deadline == 0:
		s.lastsUntil[u.Key] = layout.Forever
		return layout.Lifetime{}, nil
	}

	replaced, isKnown := s.lastsUntil[u.Key]
	if !isKnown {
		replaced, err = s.beforeCommit(u.Key)
	}
	s.lastsUntil[u.Key] = max(replaced, deadline)
	if err != nil || replaced <= deadline {
		return layout.Lifetime{}, err
	}
	return layout.Lifetime{Deadline: deadline, ReplacedUntil: replaced, NeedsMarker: u.TTLByFold}, nil
}

// beforeCommit returns the latest deadline of a key's earlier values, or 0. A row that has expired without its marker
// passes them on to the next one.
func (s *shortenings) beforeCommit(key string) (int64, error) {
	life, found, err := layout.ReadLifetime(s.rows, key)
	if !found {
		return s.graves.get(key).until, err
	}
	return cmp.Or(life.ReplacedUntil, life.Deadline, layout.Forever), err
}

// isUnburiedExpiry reports whether an update ends a row without anything that keeps its earlier values away.
func isUnburiedExpiry(u *kv.Update) bool { return u.Reason == kv.ReasonMaxAge && !bucket.IsBurial(u) }

// grave is an expired row that needs a marker. Any revision after its own is of another row.
type grave struct {
	// log is its number among the fold's Logs.
	log      uint32
	revision uint64
	// deadline is the row's own, and until is layout.Lifetime.ReplacedUntil.
	deadline, until int64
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
		if u := &b.Updates[i]; !isUnburiedExpiry(u) {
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

// get returns the zero value for a key that needs no marker.
func (g *graves) get(key string) grave {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.rows[key]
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
		isMarker := isUnburiedExpiry(u) && !u.Version.IsUnknown()
		if isMarker && f.cfg.Tables.KindOf(u.Key) == protocol.RowMirrored && f.mayBury(f.log.latest.Load().info) {
			err = f.noteGrave(u.Key, u.Version.Seq(), u.UnixNano+protocol.ExpiryGrace)
		}
	}
	return err
}

// noteGrave records a key if its row needs a marker at a server time.
func (f *Follower) noteGrave(key string, revision uint64, now int64) error {
	life, _, err := layout.ReadLifetime(f.cfg.Store, key)
	row := grave{log: f.Logs().Updates, revision: revision, deadline: life.Deadline, until: life.ReplacedUntil}
	if life.NeedsMarker && life.Deadline <= now && f.notes.graves.add(key, row) {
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
	g, nodes := &f.notes.graves, f.log.latest.Load().info.Consumers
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
			if g.get(key) != row {
				continue
			}
			err := f.bury(f.ctx, key, row)
			isDenied := f.logHas.Bulk.IsDenied(err)
			if errors.Is(err, kv.ErrConflict) { // the next round finds the newer message
				continue
			}
			if err != nil && !isDenied {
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
	var ttl time.Duration
	if row.until != layout.Forever {
		if ttl = time.Unix(0, row.until).Sub(f.ServerTime()); ttl <= 0 { // no value is left that could come back
			return nil
		}
	}
	last, err := b.Entry(ctx, key)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return err
	}
	// Only the time shows a new log that the fold has yet to notice.
	isLater := last.Version.Seq() > row.revision || last.UnixNano > row.deadline
	switch {
	case f.Logs().Bucket != row.log:
		return nil
	case isLater && !isUnburiedExpiry(&last.Update):
		// A new row takes over the grave when it is committed. If this is a new log, that never happens.
		wait, cancel := context.WithTimeout(ctx, sweepPace)
		defer cancel()
		_ = f.waitCursor(wait, last.Version.Seq())
		return nil
	}
	at := bucket.WhileEvicted(kv.BatchDelete, last.Version)
	_, err = b.Delete(bucket.AsBurial(ctx, ttl), key, kv.DeleteOptions{At: at})
	return err
}
