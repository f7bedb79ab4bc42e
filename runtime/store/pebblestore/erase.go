package pebblestore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/store"
)

// eraseKey holds the record of the store's erase.Queue. It sorts after the links, and older builds ignore it.
var eraseKey = []byte{chainSpace, 0xFF, 'e'}

// erasing is the store's state for the erasure of purged values.
type erasing struct {
	queue *erase.Queue
	// passes is the number that run. No write-ahead log is reused meanwhile.
	passes atomic.Int32
	// putOffAt is the batch at which each class last gave way to a load. Store.write guards it.
	putOffAt map[erase.Class]uint64
}

const (
	// A pass waits for readers for readerWait, and then fails.
	readerWait, readerPoll = 5 * time.Second, 20 * time.Millisecond
	// exportReserve is the disk space that the erasure of an export leaves free.
	exportReserve = 32 << 20
)

var errReader = fmt.Errorf("%w: a snapshot or an iterator that can read them is still open after %v", store.ErrBusy, readerWait)

// loadErasures reads what an earlier run has left to erase.
func (s *Store) loadErasures() error {
	q := erase.NewQueue(erase.Backend{Pass: s.erase, Closed: s.eraseClosed})
	s.erasing.queue, s.erasing.putOffAt = q, map[erase.Class]uint64{}
	capability.Of(s).Erasures = q
	record, closer, err := s.db.Get(eraseKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return readError("purged keys", err)
	}
	q.Load(record)
	return closer.Close()
}

// withErasures returns a copy of b that also saves the queue.
func (s *Store) withErasures(b *store.Batch) *store.Batch {
	with := *b
	with.Ops = append(slices.Clip(b.Ops), store.Op{Key: eraseKey, Value: s.erasing.queue.Record()})
	return &with
}

// eraseClosed opens an export for writing, and erases what is due. Sstables never change, so the store that shares them is not
// affected.
func (s *Store) eraseClosed(ctx context.Context) error {
	w, err := Open(s.dir, Options{
		Durability: None, NoRowFile: true, MinFreeBytes: exportReserve, BallastBytes: -1,
		Memory: &Memory{Bytes: 4 * exportCacheBytes}, // a small budget keeps its compactions small
	})
	if err != nil {
		return err
	}
	for _, c := range []erase.Class{erase.Urgent, erase.Routine} {
		if err == nil {
			_, err = w.erase(ctx, c)
		}
	}
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	return w.opts.FS.Remove(w.opts.FS.PathJoin(w.path, "LOCK"))
}

// pass is one attempt to erase the earlier values of some keys.
type pass struct {
	*Store
	spans  erase.Spans
	waited time.Duration
}

// erase implements erase.Backend.Pass.
func (s *Store) erase(ctx context.Context, c erase.Class) (worked time.Duration, err error) {
	if err := s.refs.acquire(); err != nil {
		return 0, err
	}
	defer s.refs.release()
	spans, err := s.takeErasures(c)
	if len(spans) == 0 {
		return 0, err
	}
	s.erasing.passes.Add(1)
	defer s.erasing.passes.Add(-1)
	p, began := &pass{Store: s, spans: spans}, time.Now()
	if err = p.run(ctx); err == nil {
		err = s.betweenCommits(func() error {
			s.erasing.queue.Done(c)
			return s.db.Set(eraseKey, s.erasing.queue.Record(), pebble.Sync)
		})
	}
	if err != nil {
		err = readError("erase purged values in "+s.dir, markDiskFull(err))
	}
	return time.Since(began) - p.waited, err
}

// takeErasures returns the spans of a new pass. It gives way to a load for as long as that advances.
func (s *Store) takeErasures(c erase.Class) (erase.Spans, error) {
	s.write.Lock()
	defer s.write.Unlock()
	if s.opts.ReadOnly {
		return nil, store.ErrReadOnly
	}
	if s.hydrating.Load() && s.erasing.putOffAt[c] != s.applied.n {
		s.erasing.putOffAt[c] = s.applied.n
		return nil, erase.ErrLater
	}
	return s.erasing.queue.Take(c), nil
}

// betweenCommits runs a write while no Apply and no Export does.
func (s *Store) betweenCommits(write func() error) error {
	s.write.Lock()
	defer s.write.Unlock()
	return s.log.guard(write)
}

func (p *pass) run(ctx context.Context) error {
	steps := []func(context.Context) error{
		p.eraseRowFile, // first, since it needs no disk space and waits for no reader
		p.flush, p.awaitSnapshots, p.compactSpans, p.removeLogs, p.awaitRemovals, p.replaceManifest, p.releaseSnapshots,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return orderedFS{p.fs}.syncDir(p.path)
}

func (p *pass) eraseRowFile(ctx context.Context) error {
	rows := p.spans.In(store.SpaceData)
	if len(rows) == 0 {
		return nil
	}
	began := time.Now()
	worked, err := p.rows.Erase(ctx, rows.CommonPrefix(), rows.Contains, len(p.spans.In(store.SpaceIndex)) > 0)
	p.waited += time.Since(began) - worked
	return err
}

// flush moves all writes into sstables, and begins a new write-ahead log.
func (p *pass) flush(ctx context.Context) error {
	if err := p.disk.room(p.disk.minFree); err != nil {
		return err
	}
	return p.log.guard(func() error {
		flushed, err := p.db.AsyncFlush()
		for err == nil {
			select {
			case <-flushed:
				return nil
			case <-ctx.Done():
				err = ctx.Err()
			case <-time.After(time.Second):
				if p.log.flushFull.Load() { // Pebble tries for ever
					err = store.ErrDiskFull
				}
			}
		}
		return err
	})
}

// awaitSnapshots waits until no snapshot is older than the flushed writes. A compaction keeps what a snapshot can read.
func (p *pass) awaitSnapshots(ctx context.Context) error {
	levels, err := p.tables()
	if err != nil {
		return err
	}
	var newest pebble.SeqNum
	for _, t := range slices.Concat(levels...) {
		newest = max(newest, t.LargestSeqNum)
	}

	if err := p.releaseSnapshots(ctx); err != nil {
		return err
	}

	return p.await(ctx, func(m *pebble.Metrics) (bool, error) {
		if m.Snapshots.Count == 0 || m.Snapshots.EarliestSeqNum > newest {
			return true, nil
		}

		return false, p.releaseSnapshots(ctx) // a reader may just have shared one that it opened earlier
	})
}

// releaseSnapshots closes the snapshots without a reader. The pass's own writes don't make the shared one stale, so it
// would hold back their compaction until the next commit.
func (p *pass) releaseSnapshots(context.Context) error { return p.log.guard(p.snapshots.releaseAll) }

// await waits until readers have let a condition come true.
func (p *pass) await(ctx context.Context, met func(*pebble.Metrics) (bool, error)) error {
	began := time.Now()
	defer func() { p.waited += time.Since(began) }()
	for {
		var m *pebble.Metrics
		if err := p.log.guard(func() error { m = p.db.Metrics(); return nil }); err != nil {
			return err
		}
		if ok, err := met(m); ok || err != nil {
			return err
		}
		if time.Since(began) > readerWait {
			return errReader
		}
		if backoff.Sleep(ctx, readerPoll) != nil {
			return ctx.Err()
		}
	}
}
