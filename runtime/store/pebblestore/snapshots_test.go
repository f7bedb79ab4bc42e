package pebblestore

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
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
			time.Sleep(5 * time.Second)
			if n := s.db.Metrics().Snapshots.Count; n > 0 {
				t.Errorf("%d snapshots are still open", n)
			}
		})
	})
}
