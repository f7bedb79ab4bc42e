package pebblestore

import (
	"errors"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestSnapshotsDoNotWaitForTheManifest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stall atomic.Bool
		fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if strings.Contains(op.Path, "MANIFEST") && stall.Swap(false) {
				time.Sleep(4 * time.Second)
			}
			return nil
		}))
		inRun(t, "/fold", Options{FS: fs, Memory: new(Memory)}, func(s *Store) {
			putNumbered(t, s, 1, 1)
			stall.Store(true)
			_, err := s.db.AsyncFlush()
			synctest.Wait()
			if err != nil || stall.Load() {
				t.Fatal("the manifest is not being written: ", err)
			}
			for rev := range uint64(5) {
				began := time.Now()
				older, err1 := s.Snapshot()
				putNumbered(t, s, 1, 2+rev)
				newer, err2 := s.Snapshot()
				if err := errors.Join(err1, err2, newer.Close(), older.Close()); err != nil || time.Since(began) > 0 {
					t.Errorf("took %v: %v", time.Since(began), err)
				}
				time.Sleep(2 * releaseEvery)
			}
			putNumbered(t, s, 1, 7) // makes the shared snapshot stale
			time.Sleep(5 * time.Second)
			if n := s.db.Metrics().Snapshots.Count; n > 0 {
				t.Errorf("%d snapshots are still open", n)
			}
		})
	})
}

// readInSnapshot returns the revision of row 0 in a new snapshot, which must be that of its cursor and of its iterator.
func readInSnapshot(t *testing.T, s *Store) uint64 {
	snap, err := s.Snapshot()
	if err != nil {
		t.Error(err)
		return 0
	}
	defer func() { _ = snap.Close() }()

	want := snap.Cursor().Revision()
	if got := numberedRevision(t, snap, 0); got != want {
		t.Errorf("Get returns revision %d in a snapshot at %d", got, want)
	}

	rows := store.WithPrefix([]byte{byte(store.SpaceData)})
	err = store.Each(t.Context(), snap, rows, func(it store.Iterator) (bool, error) {
		value, valueErr := it.Value()
		record, err := store.ParseRecord(value)
		if got := record.Version.Seq(); got != want {
			t.Errorf("an iterator returns revision %d in a snapshot at %d", got, want)
		}

		return true, errors.Join(valueErr, err)
	})
	if err != nil {
		t.Error(err)
	}

	return want
}

func TestReadersTakeNoLockBetweenCommits(t *testing.T) {
	s := openWithin(t, &Memory{Bytes: 16 << 20})
	putNumbered(t, s, 3, 1)

	var deletes store.Batch // so many that an iterator counts as slow
	for i := range 2 * slowSteps {
		deletes.Ops = append(deletes.Ops, store.Op{Key: numberedKey(3 + i), Delete: true})
	}
	testkit.Must(t, s.Apply(t.Context(), &deletes, kv.CursorAt(1)))

	readInSnapshot(t, s)

	for _, mu := range []*sync.Mutex{&s.write, &s.mu, &s.snapshots.mu, &s.tombstones.mu} {
		mu.Lock()
		defer mu.Unlock()
	}

	read := make(chan uint64, 1)
	go func() { read <- readInSnapshot(t, s) }()

	select {
	case got := <-read:
		if got != 1 {
			t.Errorf("got revision %d, want 1", got)
		}
	case <-time.After(time.Minute):
		t.Error("the read waits for one of the store's locks")
	}
}

func TestConcurrentReadersSeeEveryCommitInTheirSnapshots(t *testing.T) {
	const rows, commits = 4, 300

	s := openWithin(t, &Memory{Bytes: 16 << 20})
	putNumbered(t, s, rows, 1)

	var done atomic.Bool
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			for !done.Load() && !t.Failed() {
				seen := numberedRevision(t, s, 1) // may be of a commit that has not returned yet
				if got := readInSnapshot(t, s); got < seen {
					t.Errorf("a snapshot has revision %d after a Get has returned %d", got, seen)
				}

				runtime.Gosched()
			}
		})
	}

	for rev := uint64(2); rev <= commits && !t.Failed(); rev++ {
		putNumbered(t, s, rows, rev)
		if got := readInSnapshot(t, s); got != rev {
			t.Errorf("a snapshot has revision %d after the commit of %d", got, rev)
		}
	}

	done.Store(true)
	readers.Wait()

	testkit.Must(t, s.Close()) // Pebble reports any snapshot that is still open
}

func TestSharedSnapshotOutlivesItsOtherReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inRun(t, "/fold", Options{FS: vfs.NewMem(), Memory: new(Memory), NoRowFile: true}, func(s *Store) {
			putNumbered(t, s, 1, 1)
			first, err1 := s.Snapshot()
			second, err2 := s.Snapshot()
			testkit.Must(t, errors.Join(err1, err2, first.Close(), first.Close()))

			putNumbered(t, s, 1, 2)
			time.Sleep(3 * releaseEvery)
			testkit.Must(t, s.db.Compact(t.Context(), []byte{0}, []byte{0xFF}, false))

			if got := numberedRevision(t, second, 0); got != 1 {
				t.Errorf("got revision %d in the snapshot that is still open, want 1", got)
			}

			testkit.Must(t, second.Close())
			time.Sleep(3 * releaseEvery)

			if n := s.db.Metrics().Snapshots.Count; n != 0 {
				t.Errorf("%d snapshots are open after the last reader, want 0", n)
			}
		})
	})
}

// The pass writes to Pebble without a commit, and then needs all older snapshots closed.
func TestEraseDoesNotWaitForASnapshotWithoutReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openPurging(t, t.TempDir(), Options{NoRowFile: true})
		p.change(kv.OpPut, "a", squeezed)
		p.change(kv.OpPurge, "a", "")

		snap, err := p.Snapshot()
		testkit.Must(t, err)
		testkit.Must(t, snap.Close())
		testkit.Must(t, p.touch(numberedKey(0)))

		erasure := pass{Store: p.Store}
		testkit.Must(t, erasure.flush(t.Context()))
		testkit.Must(t, erasure.awaitSnapshots(t.Context()))

		if erasure.waited != 0 {
			t.Errorf("the pass waited for %v of virtual time, want 0", erasure.waited)
		}
	})
}
