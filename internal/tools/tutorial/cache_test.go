//go:build unix

package tutorial

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// stableDir returns an empty directory whose path is the same in each run of this test in this checkout.
// If another run is using it, stableDir returns a temporary directory, which is only slower.
func stableDir(t *testing.T) string {
	t.Helper()
	checkout, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(os.TempDir(), "fold-tutorial-"+shortHash(fmt.Sprint(os.Getuid(), checkout, t.Name())))
	lock, err := os.OpenFile(dir+".lock", os.O_CREATE|os.O_RDWR|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = lock.Close() })
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return t.TempDir()
	}
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func shortHash(text string) string { return fmt.Sprintf("%.6x", sha256.Sum256([]byte(text))) }

// buildingBuf keeps parallel tests from each compiling buf.
var buildingBuf sync.Mutex

// pinnedBuf returns the path of the buf that tools/go.mod pins. It compiles one unless that version is installed.
func pinnedBuf(t *testing.T) string {
	t.Helper()
	want := goOutput(t, "list", "-modfile=tools/go.mod", "-m", "-f", "{{.Version}}", "github.com/bufbuild/buf")
	ctx, cancel := context.WithTimeout(t.Context(), running)
	defer cancel()
	installed := exec.CommandContext(ctx, "buf", "--version")
	if version, err := installed.Output(); err == nil && "v"+string(version) == want+"\n" {
		return installed.Path
	}
	buildingBuf.Lock()
	defer buildingBuf.Unlock()
	return goOutput(t, "tool", "-modfile=tools/go.mod", "-n", "buf")
}
