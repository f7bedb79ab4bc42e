package fileowner

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/usertest"
)

// newStore returns a folder of First, with a lock file of the given user.
func newStore(t *testing.T, user int) string {
	usertest.NeedRoot(t)
	dir := usertest.Volume(t)
	lock := filepath.Join(dir, storeLock)
	testkit.Must(t, errors.Join(os.WriteFile(lock, nil, 0o600), os.Chown(lock, user, -1)))
	testkit.Must(t, os.WriteFile(filepath.Join(dir, originFile), nil, 0o600))
	return dir
}

func wantOwner(t *testing.T, want int, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if got := usertest.OwnerOf(path); got != want {
			t.Errorf("%s belongs to user %d, want %d", path, got, want)
		}
	}
}

func TestNewFilesGoToTheOwnerOfTheLockFile(t *testing.T) {
	for _, user := range []int{usertest.First, usertest.Second, int(Root)} {
		dir := newStore(t, user)
		testkit.Must(t, errors.Join(MkdirAll(dir+"/a/b"), WriteFile(dir+"/a/b/file", nil)))
		PrepareLock(dir + "/" + storeLock)
		wantOwner(t, user, dir+"/a", dir+"/a/b", dir+"/a/b/file", dir+"/"+storeLock)
	}
}

func TestRootKeepsItsFilesOutsideAStore(t *testing.T) {
	dir := newStore(t, usertest.First)
	home, tmp := usertest.Volume(t), newStore(t, usertest.First)
	testkit.Must(t, errors.Join(os.Chmod(tmp, 0o777|fs.ModeSticky), os.Mkdir(dir+"/private", 0o700)))

	foreign := newStore(t, usertest.First) // another program's database
	testkit.Must(t, os.Remove(filepath.Join(foreign, originFile)))

	for _, path := range []string{home + "/backup", tmp + "/backup", dir + "/private/backup", foreign + "/backup"} {
		testkit.Must(t, WriteFile(path, nil))
		Inherit(path)
		wantOwner(t, int(Root), path)
	}
}

func TestNothingIsInheritedThroughALink(t *testing.T) {
	dir, outside := newStore(t, usertest.First), usertest.Volume(t)
	testkit.Must(t, errors.Join(os.WriteFile(outside+"/a", nil, 0o600), os.WriteFile(outside+"/b", nil, 0o600)))
	testkit.Must(t, errors.Join(os.Symlink(outside+"/a", dir+"/soft"), os.Link(outside+"/b", dir+"/hard")))
	testkit.Must(t, os.Symlink(outside, dir+"/folder"))

	for _, name := range []string{"soft", "hard", "folder/c"} {
		testkit.Must(t, WriteFile(filepath.Join(dir, name), nil))
		Inherit(filepath.Join(dir, name))
	}
	wantOwner(t, int(Root), outside+"/a", outside+"/b", outside+"/c")
}
