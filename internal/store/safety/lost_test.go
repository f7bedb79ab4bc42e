package safety

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormatOfTheNoteOfALostCopy(t *testing.T) {
	const released = `{"cause":"permit","recovery":"1 2 3","created":"2027-01-02T03:04:05Z","log_written":"4",` +
		`"removed":6,"changed":0,"added":0,"further":true,"why_lost":"the disk is low"}`
	n := Note{
		Cause: CausePermit, Recovery: "1 2 3", Created: time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC), LogWritten: 4,
		Removed: 6, Further: true, WhyLost: whyDiskLow,
	}

	dir := t.TempDir()
	testkit.Must(t, writeLostNote(pathOf(dir), n))
	text := testkit.Value(os.ReadFile(dir + "/safety-copy.lost/safety-copy.json"))
	testkit.Released(t, "the note of a lost safety copy", text, released)
	if got := readNote(pathOf(dir) + lostSuffix).Note; got != n {
		t.Errorf("read the note %+v, want %+v", got, n)
	}
}

func wantLoss(t *testing.T, err error, why string) {
	t.Helper()
	if !errors.Is(err, ErrLost) || !strings.Contains(err.Error(), why) {
		t.Errorf("got the error %v, want a lost copy, since %s", err, why)
	}
}

func TestOnlyACopyWithLaterChangesLeavesItsWarning(t *testing.T) {
	for why, remove := range map[string]func(*Keeper){
		whyPurged:  func(k *Keeper) { k.Purged(1) },
		whyDiskLow: func(k *Keeper) { capability.Of(k.Store).Room = func(uint64) error { return store.ErrDiskFull } },
	} {
		s := &folderStore{dir: t.TempDir()}
		place(t, s.dir, "", Note{Recovery: "harmless"})
		k := open(s)
		remove(k)
		wantFolders(t, k)

		place(t, s.dir, "", Note{Recovery: "further", Further: true})
		k = open(s)
		remove(k)
		wantFolders(t, k, "further")
		wantLoss(t, Loss(s.dir), why)

		k = open(s)
		c, err := k.State()
		wantLoss(t, err, why)
		if c != nil {
			t.Errorf("got the copy %+v, want none", c)
		}

		testkit.Must(t, os.RemoveAll(k.path+lostSuffix))
		wantFolders(t, k)
		if _, err := k.State(); err != nil {
			t.Errorf("got the error %q after its note was removed, want none", err)
		}
	}
}

func TestAWarningWaitsUntilItsNoteCanBeWritten(t *testing.T) {
	dir := t.TempDir()
	place(t, dir, "", Note{Recovery: "first", Further: true})
	k := open(&folderStore{dir: dir})

	// A file is in the way of the note.
	testkit.Must(t, os.WriteFile(k.path+lostSuffix, nil, 0o600))
	k.Purged(1)
	c, err := k.State()
	wantLoss(t, err, whyPurged)
	if c != nil {
		t.Errorf("got the copy %+v after a purge, want none", c)
	}

	testkit.Must(t, os.Remove(k.path+lostSuffix))
	wantFolders(t, k, "first")
	wantLoss(t, Loss(dir), whyPurged)
}
