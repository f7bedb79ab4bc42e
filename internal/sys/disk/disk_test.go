//go:build darwin || linux

package disk

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

func TestOnlySharedLocksAdmitEachOther(t *testing.T) {
	for _, modes := range [][2]Mode{{0, 0}, {0, Shared}, {Shared, 0}, {Shared, Shared}} {
		name := filepath.Join(t.TempDir(), "lock")
		for i, mode := range modes {
			f, err := os.Create(name)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if got, err := Lock(f, mode); err != nil || got != (i == 0 || modes == [2]Mode{Shared, Shared}) {
				t.Errorf("lock %d of %v: got %v, %v", i+1, modes, got, err)
			}
		}
	}
}

func TestCloseReleasesALockThatAChildShares(t *testing.T) {
	name := filepath.Join(t.TempDir(), "lock")
	for i := range 2 {
		f, err := os.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Lock(f, 0); !got || err != nil {
			t.Fatalf("lock %d: got %t and %v, want the lock", i+1, got, err)
		}

		inherited, err := syscall.Dup(int(f.Fd())) // as fork does
		if err != nil {
			t.Fatal(err)
		}
		defer syscall.Close(inherited)

		if err := (Locked{File: f}).Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWhatASystemLacksIsNamed(t *testing.T) {
	for want, err := range map[string]error{
		runtime.GOOS + " lacks the file locks": ErrNoLocks,
		"windows can't sync a folder":          folderSyncError("windows", os.ErrPermission),
	} {
		if !errors.Is(err, errors.ErrUnsupported) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if err := folderSyncError("linux", os.ErrClosed); err != os.ErrClosed {
		t.Errorf("on Linux: %v", err)
	}
}

func TestSpace(t *testing.T) {
	dir := t.TempDir()
	if free, total := Space(dir); free == 0 || free > total {
		t.Errorf("%d of %d bytes are free", free, total)
	}
	if free, total := Space(filepath.Join(dir, "absent")); free != 0 || total != 0 {
		t.Errorf("a missing path has %d of %d bytes free", free, total)
	}
}
