package pebblestore

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/usertest"
)

func TestRootGivesAwayOnlyAFolderThatItCreates(t *testing.T) {
	usertest.NeedRoot(t)
	state := usertest.Volume(t)
	for _, name := range []string{"LOCK", "origin"} { // as in the store of a service
		path := filepath.Join(state, name)
		testkit.Must(t, os.WriteFile(path, nil, fileMode))
		testkit.Must(t, os.Chown(path, usertest.First, -1))
	}
	testkit.Must(t, os.Mkdir(filepath.Join(state, "existing"), dirMode))

	for name, want := range map[string]int{"existing": 0, "new": usertest.First} {
		dir := filepath.Join(state, name)
		mustClose(t, mustOpen(t, dir, Options{BallastBytes: -1}))

		for _, path := range append(glob(t, dir, "*"), dir) {
			if got := usertest.OwnerOf(path); got != want {
				t.Errorf("%s belongs to user %d, want %d", path, got, want)
			}
		}
	}
}
