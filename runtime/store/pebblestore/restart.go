package pebblestore

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/store"
)

// Open flushes the write-ahead log to a new sublevel, and Pebble compacts level 0 at two of them. This file keeps that
// from rewriting the store at a restart, and from holding up Close.

// bookkeepingEnd is above the chain, the cursor and the meta records, and below the rows and their indexes.
var bookkeepingEnd = []byte{byte(store.SpaceMeta) + 1}

// splitBookkeeping is a pebble.SpanPolicyFunc that gives the keys below bookkeepingEnd sstables of their own. A commit
// without rows then overlaps no sstable with rows, so its compaction rewrites none.
func splitBookkeeping(first []byte) (_ pebble.SpanPolicy, end []byte, _ error) {
	if string(first) < string(bookkeepingEnd) {
		end = bookkeepingEnd
	}
	return pebble.SpanPolicy{}, end, nil
}

const (
	// headStart is how long compactions wait after Open, so that they take no CPU from a catch-up or a short run.
	// A flush ends it early, and so does a compaction that the store asks for.
	headStart = 10 * time.Second
	// headStartDepth is the deepest level 0 that gets a head start. Each sublevel slows reads down.
	headStartDepth = 6
)

// releaseCompactions starts the compactions that Open deferred, or begins the head start.
func (s *Store) releaseCompactions() error {
	depth := s.db.Metrics().Levels[0].Sublevels
	due := !s.opts.ReadOnly && depth > 1
	mayWait := depth <= headStartDepth
	s.compactions.starting.Store(due && mayWait)
	s.compactions.overdue.Store(!mayWait)
	s.hydrating.Store(false)
	if !due || mayWait {
		return nil
	}
	return s.startCompactions()
}

// endHeadStart starts the compactions once headStart has passed, unless something else has.
func (s *Store) endHeadStart(ctx context.Context) {
	starting := &s.compactions.starting
	if starting.Load() && backoff.Sleep(ctx, headStart) == nil && starting.Swap(false) {
		_ = s.startCompactions() // the next Apply reports a failure
	}
}

// startCompactions makes Pebble look for work, which it does after a flush.
func (s *Store) startCompactions() error {
	return s.log.guard(func() error { _, err := s.db.AsyncFlush(); return err })
}

// compact compacts a range now.
func (s *Store) compact(ctx context.Context, lower, upper []byte, parallel bool) error {
	s.compactions.starting.Store(false)
	return s.log.guard(func() error { return s.db.Compact(ctx, lower, upper, parallel) })
}

// cancelFS fails the writes of compactions once their scheduler has stopped. Pebble's Close waits for those that run,
// and has no way to cancel them. A compaction ends with the sstable that it is writing. Pebble removes its output, and
// picks it again after the next Open.
type cancelFS struct {
	vfs.FS
	compactions *scheduler
}

// compactionWrites is how Pebble labels the output of a compaction.
const compactionWrites vfs.DiskWriteCategory = "pebble-compaction"

func (f cancelFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil || c != compactionWrites {
		return file, err
	}
	return cancelFile{file, f.compactions}, nil
}

// Unwrap returns the underlying file system.
func (f cancelFS) Unwrap() vfs.FS { return f.FS }

type cancelFile struct {
	vfs.File
	compactions *scheduler
}

func (f cancelFile) Write(b []byte) (int, error) {
	if f.compactions.isStopped() && !f.compactions.overdue.Load() {
		return 0, pebble.ErrCancelledCompaction
	}
	return f.File.Write(b)
}
