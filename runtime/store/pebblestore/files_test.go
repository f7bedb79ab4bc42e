package pebblestore

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/storetest"
)

func hintOf(err error) string {
	var h interface{ Hint() string }
	if errors.As(err, &h) {
		return h.Hint()
	}
	return ""
}

// closedStore returns the directory of a store with one batch in a table and one in the write-ahead log.
func closedStore(t *testing.T) string {
	t.Helper()
	dir, script := filepath.Join(t.TempDir(), "db"), storetest.Script{Seed: 1}
	s := mustOpen(t, dir, Options{BallastBytes: -1})
	mustApply(t, s, script, 1)
	if err := s.Settle(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustApply(t, s, script, 2)
	mustClose(t, s)
	return dir
}

func glob(t *testing.T, dir, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) == 0 {
		t.Fatalf("no %s in %s: %v", pattern, dir, err)
	}
	return names
}

func TestMissingFilesAreDamage(t *testing.T) {
	for _, pattern := range []string{"MANIFEST-*", "marker.manifest.*", "marker.format-version.*", "marker.*", "[mM]*", "*.sst"} {
		dir := closedStore(t)
		for _, name := range glob(t, dir, pattern) {
			if err := os.Remove(name); err != nil {
				t.Fatal(err)
			}
		}
		before := glob(t, dir, "*")
		for _, readOnly := range []bool{true, false} {
			_, err := Open(dir, Options{ReadOnly: readOnly, BallastBytes: -1})
			if !errors.Is(err, store.ErrCorrupt) || errors.Is(err, os.ErrNotExist) || hintOf(err) == "" {
				t.Errorf("without %s, read-only %v: %v", pattern, readOnly, err)
			}
		}
		if after := glob(t, dir, "*"); !slices.Equal(before, after) {
			t.Errorf("without %s the files %q became %q", pattern, before, after)
		}
	}
}

func TestOnlyTheOwnerCanRead(t *testing.T) {
	dir, export := closedStore(t), filepath.Join(t.TempDir(), "export")
	s := mustOpen(t, dir, Options{BallastBytes: -1})
	if err := errors.Join(s.Export(t.Context(), export), s.Close()); err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Concat([]string{dir, export}, glob(t, dir, "[0-9M]*"), glob(t, export, "[0-9M]*")) {
		i, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		if i.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, i.Mode())
		}
	}
}

// readOnlyMount fails to open the lock file for writing, for root too.
type readOnlyMount struct{ vfs.FS }

func (readOnlyMount) Lock(name string) (io.Closer, error) {
	return nil, &os.PathError{Op: "open", Path: name, Err: syscall.EROFS}
}

func (m readOnlyMount) Unwrap() vfs.FS { return m.FS }

func TestReadsWithoutWriteAccess(t *testing.T) {
	testkit.Long(t)
	const env = "PEBBLESTORE_TEST_LOCKED_DIR"
	o := Options{ReadOnly: true, FS: readOnlyMount{vfs.Default}}
	if dir := os.Getenv(env); dir != "" { // in the child process
		if _, err := Open(dir, o); !errors.Is(err, store.ErrLocked) {
			t.Fatalf("open beside a writer: %v", err)
		}
		return
	}
	dir := closedStore(t)
	s := mustOpen(t, dir, o)
	if got := s.Cursor().Revision(); got != 2 {
		t.Errorf("the cursor is %d", got)
	}
	mustClose(t, s)

	defer mustClose(t, mustOpen(t, dir, Options{BallastBytes: -1}))
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
	child.Env = append(os.Environ(), env+"="+dir)
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestSlowDiskIsReported(t *testing.T) {
	var hang atomic.Bool
	slow := make(chan struct{})
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && hang.Swap(false) {
			select {
			case <-slow:
			case <-time.After(time.Minute):
				t.Error("DiskSlow was not called for a write that hangs")
			}
		}
		return nil
	}))
	events := &pebble.EventListener{DiskSlow: func(pebble.DiskSlowInfo) {
		select {
		case slow <- struct{}{}:
		default:
		}
	}}
	s := mustOpen(t, "db", Options{FS: fs, Durability: Sync, Events: events, DiskSlowThreshold: time.Millisecond})
	defer mustClose(t, s)
	hang.Store(true)
	mustApply(t, s, storetest.Script{Seed: 1}, 1)
	if hang.Load() {
		t.Error("nothing was written")
	}
}

// TestFullDiskWithoutGuard checks that Apply is refused while flushes find no room, and works again afterwards.
func TestFullDiskWithoutGuard(t *testing.T) {
	var full atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") && full.Load() {
			return syscall.ENOSPC
		}
		return nil
	}))
	failed, flushed := make(chan struct{}, 1), make(chan struct{}, 1)
	events := &pebble.EventListener{FlushEnd: func(i pebble.FlushInfo) {
		ended := flushed
		if i.Err != nil {
			ended = failed
		}
		select {
		case ended <- struct{}{}:
		default:
		}
	}}
	s, script := mustOpen(t, "db", Options{FS: fs, Events: events, MinFreeBytes: -1, BallastBytes: -1}), storetest.Script{Seed: 1}
	mustApply(t, s, script, 1)
	full.Store(true)
	if _, err := s.db.AsyncFlush(); err != nil {
		t.Fatal(err)
	}
	testkit.Receive(t, "a flush ends", failed)
	b, c := script.Batch(2)
	if err := s.Apply(t.Context(), b, c); !errors.Is(err, store.ErrDiskFull) || isPoison(err) || hintOf(err) == "" {
		t.Errorf("apply on a full disk: %v", err)
	}
	full.Store(false)
	testkit.Receive(t, "a flush ends", flushed)
	mustApply(t, s, script, 2)
	if err := errors.Join(script.CheckRecovered(s), s.Close()); err != nil {
		t.Error(err)
	}
}

func TestStatsWhileTheManifestHangs(t *testing.T) {
	var armed atomic.Pointer[Store]
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpFileWrite || !strings.Contains(op.Path, "MANIFEST") {
			return nil
		}
		if s := armed.Swap(nil); s != nil {
			stats := make(chan store.Stats, 1)
			go func() { stats <- s.Stats() }()
			select {
			case <-stats:
			case <-time.After(time.Minute):
				t.Error("Stats waits for the write")
			}
		}
		return nil
	}))
	s := mustOpen(t, "db", Options{FS: fs})
	defer mustClose(t, s)
	mustApply(t, s, storetest.Script{Seed: 1}, 1)
	armed.Store(s)
	if err := s.Settle(t.Context()); err != nil || armed.Load() != nil {
		t.Errorf("the manifest was not written: %v", err)
	}
}
