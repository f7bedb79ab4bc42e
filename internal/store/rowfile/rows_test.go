package rowfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/runtime/store"
)

// mapStore is a store in a map, with its copy on the real disk.
type mapStore struct {
	*Rows
	t    *testing.T
	cfg  Config
	stop func()

	mu       sync.Mutex
	data     map[string]string
	keys     map[string]bool // all that were ever written
	n        uint64
	scans    int
	scanning func() // called at each row of a scan
	broken   error  // of scans
	disk     uint64 // the space for the files, or 0 for any
	stored   uint64
}

// inBubble runs a test with and without a mapping.
func inBubble(t *testing.T, test func(*testing.T, *mapStore)) {
	for _, mapped := range []bool{true, false} {
		t.Run(fmt.Sprint("mapped=", mapped), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &mapStore{t: t, data: map[string]string{}, keys: map[string]bool{"dnever": true}}
				s.cfg = Config{FS: vfs.Default, Dir: t.TempDir(), Map: mapped, BufferBytes: 16 << 10, Scan: s.scan, Entries: s.entries, Room: s.room, Logger: slog.New(slog.DiscardHandler)}
				s.cfg.StoredBytes = func() uint64 { return s.stored }
				s.open()
				defer s.close()
				test(t, s)
			})
		})
	}
}

func (s *mapStore) name() []byte { return fmt.Append(nil, s.n) }

func (s *mapStore) open() {
	s.cfg.Groups = groups.Parse([]byte(s.data[groups.Key]))
	s.Rows = Open(s.cfg, s.n, s.name())
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { s.Run(ctx) })
	s.stop = func() { cancel(); wg.Wait() }
}

func (s *mapStore) close() {
	s.stop()
	s.Close(s.name())
}

func (s *mapStore) room(need uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.disk > 0 && s.used()+need > s.disk {
		return store.ErrDiskFull
	}
	return nil
}

// used returns the size of the files.
func (s *mapStore) used() (n uint64) {
	for i := range names {
		if info, err := os.Stat(s.path(i)); err == nil {
			n += uint64(info.Size())
		}
	}
	return n
}

func (s *mapStore) scan(add func(key, value []byte) error) error {
	s.mu.Lock()
	data, scanning, broken := maps.Clone(s.data), s.scanning, s.broken
	s.scans++
	s.mu.Unlock()
	for key, value := range data {
		if key[0] != byte(store.SpaceData) {
			continue
		}
		if scanning != nil {
			scanning()
		}
		if err := add([]byte(key), []byte(value)); err != nil {
			return err
		}
	}
	return broken
}

func (s *mapStore) commit(ops ...store.Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := &store.Batch{Ops: ops}
	s.n++
	s.Begin(s.n, b)
	for _, op := range ops {
		s.keys[string(op.Key)], s.data[string(op.Key)] = true, string(op.Value)
		if op.Delete {
			delete(s.data, string(op.Key))
		}
	}
	s.Committed(s.n, b)
}

func put(i int, value string) store.Op {
	return store.Op{Key: fmt.Append(nil, "d", i), Value: []byte(value)}
}

// fill sets the first n rows, and waits for the file.
func (s *mapStore) fill(n int, value string) {
	for i := range n {
		s.commit(put(i, value))
	}
	if err := s.Settle(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// unanswered fails if Get is wrong about any key, and returns for how many the store must be asked.
func (s *mapStore) unanswered() (n int) {
	s.t.Helper()
	for key := range s.keys {
		var v store.Value
		want, exists := s.data[key]
		if found, ok := s.Get([]byte(key), math.MaxUint64, &v); !ok {
			n++
		} else if found != exists || string(v.Bytes) != want {
			s.t.Fatalf("commit %d, key %.20q: got %.20q, %t; want %.20q, %t", s.n, key, v.Bytes, found, want, exists)
		}
		v.Release()
	}
	return n
}

// mustRecover waits for longer than any pause, and then wants the file to answer.
func (s *mapStore) mustRecover() {
	s.t.Helper()
	time.Sleep(maxPause + time.Second)
	synctest.Wait()
	if n := s.unanswered(); n > len(s.keys)/10 {
		s.t.Fatalf("the file does not answer for %d of %d keys", n, len(s.keys))
	}
}

func (s *mapStore) bytes() []byte {
	data, err := os.ReadFile(s.file.Load().name)
	if err != nil {
		s.t.Fatal(err)
	}
	return data
}

// overwrite changes a file in place, under its mapping.
func overwrite(t *testing.T, name string, data []byte) {
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestRandomHistories(t *testing.T) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, s *mapStore) {
				r := rand.New(rand.NewPCG(seed, 0))
				for step := range 150 {
					var ops []store.Op
					for range r.IntN(1 << r.IntN(9)) {
						op := put(r.IntN(10+10*step), strings.Repeat(fmt.Sprint(r.Uint32()), r.IntN(20)))
						op.Delete = r.IntN(4) == 0
						ops = append(ops, op)
					}
					s.commit(ops...)
					switch r.IntN(12) {
					case 0:
						s.close()
						s.open()
					case 1:
						s.Drop()
					case 2:
						s.mustRecover()
					case 3, 4, 5, 6:
						time.Sleep(gather) // Run writes during the reads below
					}
					s.unanswered()
				}
				s.mustRecover()
			})
		})
	}
}

func TestCommitsDuringABuildReachBothFiles(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.fill(500, "old")
		i := 0
		s.scanning = func() {
			i++
			s.commit(put(i%100, fmt.Sprint(i)), store.Op{Key: put(100+i/4, "").Key, Delete: true})
			if i%50 == 0 && s.unanswered() > len(s.keys)/2 {
				t.Error("the old file does not answer during the build")
			}
		}
		for n := 500; n < 1300; n += 100 { // crowds the file
			for i := range 100 {
				s.commit(put(n+i, "new"))
			}
			s.fill(0, "")
		}
		s.mustRecover()
		if i == 0 {
			t.Error("no new file was built")
		}
	})
}

func TestDeadRecordsAreReclaimed(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		for round := range 500 {
			s.fill(10, fmt.Sprintf("%01000d", round))
		}
		files, _ := os.ReadDir(s.cfg.Dir)
		if size := s.Stats().DiskBytes; size > 1100<<10 || len(files) != 1 || s.scans > 10 || s.unanswered() > 0 {
			t.Errorf("%d bytes in %d files after %d builds", size, len(files), s.scans)
		}
	})
}

func TestLargeRowsAreLeftToTheStore(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.close()
		s.cfg.BufferBytes = 1 << 20
		s.open()
		s.fill(3, "small")
		fits := strings.Repeat("x", maxRecord-headBytes-len("d0"))
		s.commit(put(0, fits), put(1, fits+"x"), put(2, ""), store.Op{Key: bytes.Repeat([]byte("d"), 1<<16+2)})
		for range 2 { // as changes, and in a build
			s.fill(0, "")
			if s.unanswered() != 2 {
				t.Errorf("%d rows are left to the store, want 2", s.unanswered())
			}
			s.Drop()
		}
	})
}

func TestEveryFlipAndCutIsSeen(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.fill(20, "a")
		s.fill(10, "b")
		s.close()
		s.cfg.ReadOnly = true // so that the damage stays
		s.Rows = Open(s.cfg, s.n, s.name())
		name, whole := s.file.Load().name, s.bytes()
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil || s.unanswered() > 0 {
			t.Fatal("the sealed file is not used", err)
		}
		defer f.Close()
		check := func(err error) {
			s.unanswered()
			if err != nil {
				t.Fatal(err)
			}
		}
		for at, b := range whole {
			_, err := f.WriteAt([]byte{b ^ 1<<(at%8)}, int64(at))
			check(err)
			if at >= len(whole)-sealBytes-8*len(s.file.Load().sums) && Open(s.cfg, s.n, s.name()).file.Load() != nil {
				t.Fatalf("a flip at %d of the seal is not seen", at)
			}
			_, _ = f.WriteAt(whole[at:at+1], int64(at))
		}
		for size := len(whole); size >= 0; size -= min(max(size, 1), 13) {
			check(f.Truncate(int64(size)))
		}
		if s.unanswered() != len(s.keys) {
			t.Error("an empty file answers")
		}
	})
}

// A disk may lose a write that the system had accepted, and later return the old page.
func TestLostWritesAreSeen(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.fill(100, "old")
		old := s.bytes()
		s.commit(put(100, "new"), store.Op{Key: put(99, "").Key, Delete: true})
		s.fill(10, "new")
		overwrite(t, s.file.Load().name, append(old, s.bytes()[len(old):]...))
		if s.unanswered() < 12 {
			t.Error("an old bucket answers")
		}
		s.mustRecover()
	})
}

func TestSnapshotsReadOnlyWhatIsUnchanged(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.fill(2, "old")
		before := s.n
		s.fill(1, "new")
		for i, want := range []bool{false, true} {
			if _, ok := s.Get(put(i, "").Key, before, new(store.Value)); ok != want {
				t.Errorf("row %d is read from the file: %t", i, ok)
			}
		}
	})
}

func TestFailedBuildsBackOff(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.broken = errors.New("unreadable")
		s.fill(100, "a")
		for range 3600 {
			s.commit(put(0, "b"))
			time.Sleep(time.Second)
			synctest.Wait()
		}
		s.mu.Lock()
		s.Rows.mu.Lock()
		if files, _ := os.ReadDir(s.cfg.Dir); s.scans > 18 || len(files) > 0 || s.queue.size > 0 {
			t.Errorf("%d attempts in an hour left %d files and %d bytes in the queue", s.scans, len(files), s.queue.size)
		}
		s.Rows.mu.Unlock()
		s.broken = nil
		s.mu.Unlock()
		s.mustRecover()
	})
}
