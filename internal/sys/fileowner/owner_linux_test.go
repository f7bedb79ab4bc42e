package fileowner

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/usertest"
)

func TestAHintWorksThroughALinkAndWithAnyName(t *testing.T) {
	volume := usertest.Volume(t)
	dir, link := filepath.Join(volume, "a node's store"), filepath.Join(volume, "link")
	write := func() error { return Explain(Explain(os.WriteFile(filepath.Join(dir, "file"), nil, 0o600)), link) }
	usertest.As(t, usertest.First, func() {
		testkit.Must(t, errors.Join(os.Mkdir(dir, 0o700), os.Symlink(dir, link), write()))
	})
	usertest.CheckDenied(t, dir, write)
	usertest.CheckDenied(t, filepath.Join(dir, "file"), write)
}

func TestAHintLeavesTheParentOfAMissingFolderToItsOwner(t *testing.T) {
	parent := filepath.Join(usertest.Volume(t), "lib")
	dir := filepath.Join(parent, "router", "store")
	testkit.Must(t, errors.Join(os.Mkdir(parent, 0o700), os.Chmod(parent, 0o555)))
	var denied *DeniedError
	usertest.As(t, usertest.First, func() {
		if err := Explain(os.MkdirAll(dir, 0o700), dir); !errors.As(err, &denied) {
			t.Fatalf("got %v", err)
		}
	})
	usertest.Follow(t, denied.Hint())
	usertest.As(t, usertest.First, func() { testkit.Must(t, os.MkdirAll(filepath.Join(dir, "journal"), 0o700)) })
	usertest.NeedRoot(t)
	if _, other := Other(parent); other {
		t.Errorf("the parent was given away: %s", denied.Hint())
	}
}

func TestAHintGivesAwayOnlyTheData(t *testing.T) {
	dir := t.TempDir()
	givenAway := map[string]bool{dir: true, dir + "/file": true, dir + "2": false, filepath.Dir(dir): false}
	for path, want := range givenAway {
		e := &DeniedError{path: path, owner: usertest.Second, self: usertest.First}
		if hint := e.advise(path, []string{dir}); strings.Contains(hint, "chown -R 61001") != want {
			t.Errorf("%s: %s", path, hint)
		}
	}
}

func TestOtherErrorsAreUnchanged(t *testing.T) {
	for _, err := range []error{nil, fs.ErrPermission, &fs.PathError{Op: "open", Path: "a", Err: fs.ErrNotExist}} {
		if got := Explain(err, "a"); got != err {
			t.Errorf("%v became %v", err, got)
		}
	}
}

func TestAnHeirGetsNothingThroughALink(t *testing.T) {
	volume := usertest.Volume(t)
	dir, private := filepath.Join(volume, "new", "store"), filepath.Join(volume, "private")
	heir := HeirOf(dir)
	testkit.Must(t, errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/rows", nil, 0o600)))
	testkit.Must(t, errors.Join(os.WriteFile(private, nil, 0o600), os.Link(private, dir+"/hard")))
	testkit.Must(t, os.Symlink("../..", dir+"/soft"))
	if (heir != nil) != (Self() == Root) {
		t.Fatalf("%v has the heir %v; only root can give files away", Self(), heir)
	}
	usertest.NeedRoot(t)
	testkit.Must(t, heir.Give(dir))
	if user, other := Other(private); other {
		t.Errorf("the private file belongs to %v", user)
	}
	usertest.As(t, usertest.First, func() { testkit.Must(t, os.WriteFile(dir+"/rows", nil, 0o600)) })
}

func TestAHintGivesAwayNeitherASharedFolderNorAnArtifact(t *testing.T) {
	dir := t.TempDir()
	e := &DeniedError{err: fs.ErrPermission, path: dir, owner: usertest.Second, self: usertest.First}
	explained, _ := errors.AsType[*DeniedError](ExplainArtifact(e, dir))
	if !strings.Contains(explained.Hint(), "keep its owner") {
		t.Errorf("an artifact: %s", explained.Hint())
	}
	testkit.Must(t, os.Mkdir(filepath.Join(dir, "postgresql"), 0o700))
	if hint := e.advise(dir, []string{dir}); !strings.Contains(hint, "choose a new folder inside it") {
		t.Errorf("a shared folder: %s", hint)
	}
}
