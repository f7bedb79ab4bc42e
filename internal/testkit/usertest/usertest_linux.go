package usertest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// Two users, and the group of both.
const (
	First  = 61001
	Second = 61002
	group  = 62000
)

func isRoot() bool { return os.Getuid() == 0 }

// NeedRoot skips the rest of a test for an ordinary user, who owns every file whatever the code does.
func NeedRoot(t *testing.T) {
	t.Helper()
	if !isRoot() {
		t.Skip("only root can give files to other users")
	}
}

// Volume returns a folder of First, which the group may write too.
func Volume(t *testing.T) string {
	dir := testkit.Value(os.MkdirTemp("", "volume"))
	t.Cleanup(func() {
		Mount(t, dir)
		testkit.Must(t, os.RemoveAll(dir))
	})
	if isRoot() {
		testkit.Must(t, os.Chown(dir, First, group))
	}
	Mount(t, dir)
	return dir
}

// Mount gives the group access to all of a volume, as the kubelet does for an fsGroup.
func Mount(t *testing.T, volume string) { shell(t, `chmod -R ug+rwX "$0"`, volume) }

// As runs f while the whole process is a user's. The test must not be parallel.
func As(t *testing.T, user int, f func()) {
	t.Setenv("USER", fmt.Sprint(user)) // which fails in a parallel test
	if isRoot() {
		defer func() { testkit.Must(t, errors.Join(syscall.Seteuid(0), syscall.Setegid(os.Getgid()))) }()
		testkit.Must(t, errors.Join(syscall.Setegid(group), syscall.Seteuid(user)))
	}
	f()
}

// Deny keeps First from opening a file or a folder. It returns the words with which an error names the owner.
func Deny(t *testing.T, path string) (words string) {
	if isRoot() {
		testkit.Must(t, errors.Join(os.Chown(path, Second, group), os.Chmod(path, 0o700)))
	} else {
		testkit.Must(t, os.Chmod(path, 0))
	}
	return fmt.Sprintf("%s belongs to user %d", path, OwnerOf(path))
}

// CheckDenied denies path. It checks that open then names the owner, and that it works after the command in its hint.
func CheckDenied(t *testing.T, path string, open func() error) {
	t.Helper()
	words := Deny(t, path)
	var err error
	As(t, First, func() { err = open() })
	var h interface{ Hint() string }
	if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), words) || !errors.As(err, &h) {
		t.Fatalf("got %v, want a hint and %q", err, words)
	}
	Follow(t, h.Hint())
	As(t, First, func() { testkit.Must(t, open()) })
}

// Follow runs the command in a hint.
func Follow(t *testing.T, hint string) {
	t.Helper()
	parts := strings.Split(hint, "`")
	if len(parts) != 3 {
		t.Fatalf("want one command in %q", hint)
	}
	shell(t, parts[1])
}

// OwnerOf returns the ID of a file's owner.
func OwnerOf(path string) int { return int(testkit.Value(os.Lstat(path)).Sys().(*syscall.Stat_t).Uid) }

// CheckOneOwner checks that all in a volume belongs to the volume's owner. It is a subtest that needs root.
func CheckOneOwner(t *testing.T, volume string) {
	t.Helper()
	t.Run("one owner", func(t *testing.T) {
		NeedRoot(t)
		testkit.Must(t, filepath.WalkDir(volume, func(path string, _ fs.DirEntry, err error) error {
			if err == nil && OwnerOf(path) != OwnerOf(volume) {
				err = fmt.Errorf("%s belongs to user %d", path, OwnerOf(path))
			}
			return err
		}))
	})
}

func shell(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command("sh", append([]string{"-c"}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%q: %v: %s", args, err, out)
	}
}
