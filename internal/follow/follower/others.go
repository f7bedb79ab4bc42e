package follower

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// This file is about the keys of other services. A store keeps their evicted rows, since a later release may add their
// table. But if a peer has that table and drops its evicted rows, they have ended, and may be secrets. The store then
// drops them too, and says so in its offers and artifacts, so that nobody takes their absence for a delete.

// otherTables is safe for concurrent use.
type otherTables struct {
	// dropped has the sorted key patterns that peers drop, and the fold has no table for. It is replaced under mu.
	mu      sync.Mutex
	dropped atomic.Pointer[[]string]
	// hasUnknownKeys is true once a commit has had a put that matches neither a table nor one of those.
	hasUnknownKeys atomic.Bool
}

// DroppedByPeers returns the key patterns whose evicted rows the store drops because a peer does.
func (f *Follower) DroppedByPeers() []string {
	if patterns := f.others.dropped.Load(); patterns != nil {
		return *patterns
	}
	return nil
}

// DroppedPatterns returns those, and the key patterns of the fold's own tables that drop evicted rows.
func (f *Follower) DroppedPatterns() []string {
	return append(strings.Fields(f.cfg.MirroredID), f.DroppedByPeers()...)
}

// LearnDropped adds key patterns to DroppedByPeers. It leaves out those of the fold's own tables.
func (f *Follower) LearnDropped(patterns []string) {
	f.others.mu.Lock()
	defer f.others.mu.Unlock()
	for _, pattern := range patterns {
		isSame := func(other string) bool { return kept.Shape(other) == kept.Shape(pattern) }
		keeps := f.cfg.Tables.KeepsPattern
		if keeps == nil || keeps(pattern) || slices.ContainsFunc(strings.Fields(f.cfg.MirroredID), isSame) {
			continue
		}
		// An offer has only the shape, which does not show a variable of several tokens.
		known := f.DroppedByPeers()
		if pattern != kept.Shape(pattern) || !slices.ContainsFunc(known, isSame) {
			all := append(slices.DeleteFunc(slices.Clone(known), isSame), pattern)
			slices.Sort(all)
			f.others.dropped.Store(&all)
		}
	}
}

// droppedRecord returns the value of layout.MetaDropped.
func (f *Follower) droppedRecord(cursor kv.Cursor) string {
	if !cursor.SeenEvicting && len(f.DroppedByPeers()) == 0 {
		return ""
	}
	return strings.Join(f.DroppedPatterns(), " ")
}

func (f *Follower) isDroppedByPeer(key string) bool {
	matches := func(pattern string) bool { return kept.Matches(pattern, key) }
	return slices.ContainsFunc(f.DroppedByPeers(), matches) && !f.cfg.InTable(key)
}

// noteUnknownKeys looks at the updates of a commit for HasUnknownKeys.
func (f *Follower) noteUnknownKeys(updates []kv.Update, cursor kv.Cursor) {
	if !f.cfg.HasPeers || f.HasUnknownKeys() || !f.policy(f.Retention(), cursor).HasKeptRows() {
		return
	}
	isUnknown := func(u kv.Update) bool {
		return u.Op == kv.OpPut && !f.cfg.InTable(u.Key) && !f.isDroppedByPeer(u.Key)
	}
	if slices.ContainsFunc(updates, isUnknown) {
		f.others.hasUnknownKeys.Store(true)
	}
}

// HasUnknownKeys reports whether this process has stored a row which it would keep, and has no table for.
func (f *Follower) HasUnknownKeys() bool { return f.others.hasUnknownKeys.Load() }

// DropForPeers removes the rows under DroppedByPeers that had left the log at a reading. It returns the server time at
// which the next of them ends by its age, or zero.
func (f *Follower) DropForPeers(ctx context.Context, log kv.LogInfo) (next time.Time, _ error) {
	ow := f.currentWatch(ctx)
	if ow == nil || !f.Follows(log) {
		return next, errWatchGone
	}
	var changes []repair.Change
	flush := func() error {
		defer func() { changes = nil }()
		return injector{f: f, sweep: ow}.Fold(ctx, changes)
	}

	snap, err := f.cfg.Store.Snapshot()
	if err != nil {
		return next, err
	}
	defer func() { _ = snap.Close() }()
	visit := func(storeKey, raw []byte) (bool, error) {
		key := store.NATSKey(storeKey)
		r, err := store.ParseRecord(raw)
		if err != nil || !f.isDroppedByPeer(key) {
			return true, err
		}
		ttl, err := store.TTLOf(snap, key, r.Version.Seq())
		switch hasLeft, ends := kept.HasLeft(r.Version.Seq(), r.UnixNano, ttl, log); {
		case err != nil:
		case hasLeft:
			gone := repair.AgeOut(key, r.Version)
			gone.Op = kv.OpDelete // a store ignores the eviction of a key that has no table
			if changes = append(changes, gone); len(changes) >= f.cfg.Repair.Chunk {
				err = flush()
			}
		case !ends.IsZero() && (next.IsZero() || ends.Before(next)):
			next = ends
		}
		return true, err
	}
	for _, pattern := range f.DroppedByPeers() {
		if err := kept.EachRecord(ctx, snap, kept.LiteralPrefix(pattern), "", visit); err != nil {
			return next, err
		}
	}
	return next, flush() // even without a change, this stores the patterns
}

// currentWatch returns the open watch, or nil. It is for goroutines other than the loop.
func (f *Follower) currentWatch(ctx context.Context) *openWatch {
	found := make(chan *openWatch, 1)
	f.post(inLoop(func() machine.Input {
		found <- f.watch
		return nil
	}))
	select {
	case ow := <-found:
		return ow
	case <-f.ctx.Done():
	case <-ctx.Done():
	}
	return nil
}
