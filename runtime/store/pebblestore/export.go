package pebblestore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

// Export writes a checkpoint into dir. On the same file system it uses hard links, so it is cheap
// and takes no extra space until the store changes. Apply blocks meanwhile.
//
// The files may still have values that were purged a moment ago. Package artifact erases those.
func (s *Store) Export(ctx context.Context, dir string) error {
	if err := s.export(ctx, dir); err != nil {
		return fmt.Errorf("pebblestore: export to %s: %w", dir, fileowner.Explain(err))
	}
	return nil
}

func (s *Store) export(ctx context.Context, dir string) error {
	s.write.Lock()
	defer s.write.Unlock()
	if err := s.refs.acquire(); err != nil {
		return err
	}
	defer s.refs.release()
	if s.opts.ReadOnly {
		return store.ErrReadOnly
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if s.inMemory != nil {
		if err := clearTarget(vfs.Default, dir); err != nil {
			return err
		}
		return s.exportFromMemory(ctx, dir)
	}
	if err := clearTarget(s.fs, dir); err != nil {
		return err
	}
	applied := s.applied
	return s.log.guard(func() error {
		// Until its tables first change, Pebble has not opened its manifest for writing, and a
		// checkpoint would copy none of it. Even an empty flush counts as a change.
		if s.log.manifest.Load() == 0 {
			if err := s.db.Flush(); err != nil {
				return err
			}
		}
		if err := s.db.Checkpoint(dir, pebble.WithFlushedWAL()); err != nil {
			return err
		}
		return s.markDurable(applied)
	})
}

// clearTarget removes dir if it is empty, because Checkpoint must create it.
func clearTarget(fsys vfs.FS, dir string) error {
	i, err := fsys.Stat(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !i.IsDir() {
		return errors.New("not a directory")
	}
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	if len(names) > 0 {
		return fmt.Errorf("directory is not empty: it holds %q", names[0])
	}
	return fsys.Remove(dir)
}

// Settle resumes the compactions deferred by hydration, flushes, and waits until none is left and the row file is
// built. A read of Pebble then checks one sstable per level in use.
// Settle does not compact everything to the last
// level, which would rewrite all data several times to gain a few percent.
func (s *Store) Settle(ctx context.Context) error {
	if err := s.refs.acquire(); err != nil {
		return err
	}
	defer s.refs.release()
	if s.opts.ReadOnly {
		return fmt.Errorf("pebblestore: settle: %w", store.ErrReadOnly)
	}
	if err := ctx.Err(); err != nil || s.inMemory != nil {
		return err
	}
	s.hydrating.Store(false)
	s.compactions.starting.Store(false)
	if s.write.TryLock() { // or else the next Apply that is not Bulk does it
		s.releaseBulk()
		s.write.Unlock()
	}
	if err := s.log.guard(func() error { return s.settle(ctx) }); err != nil {
		return fmt.Errorf("pebblestore: settle: %w", err)
	}
	return nil
}

const (
	settlePoll = 5 * time.Millisecond
	// settleQuiet is the idle time after which Settle accepts a deep level 0. Pebble checks for
	// work every 100 ms.
	settleQuiet = 300 * time.Millisecond
)

func (s *Store) settle(ctx context.Context) error {
	flushed, err := s.db.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := s.rows.Settle(ctx); err != nil {
		return err
	}
	tick := time.NewTicker(settlePoll)
	defer tick.Stop()
	busy := time.Now()
	for {
		m := s.db.Metrics()
		if m.Compact.NumInProgress > 0 {
			busy = time.Now()
		} else if m.Levels[0].Sublevels <= 1 || time.Since(busy) > settleQuiet {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
