package storedir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/internal/sys/unixsock"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// patience is how long a process may have a store open without giving a copy, as it does while it starts or closes.
	patience = 30 * time.Second
	// answerWait bounds a request for a process's status.
	answerWait = 5 * time.Second
	poll       = 20 * time.Millisecond
)

// Find returns the store of dir that an operator means: that of the last process that was started and runs, or else the newest.
// It returns dir for anything that is not a shared directory.
func Find(ctx context.Context, dir string) string {
	if path, ok := served(ctx, dir); ok {
		return path
	}
	all := stores(dir)
	if len(all) > 1 {
		if path, _, err := newest(all); err == nil {
			return path
		}
	}
	return all[len(all)-1]
}

// FindRunning is Find for a caller that polls. It opens no store, so it may not return the newest if no process runs.
func FindRunning(ctx context.Context, dir string) string {
	if path, ok := served(ctx, dir); ok {
		return path
	}
	return stores(dir)[0]
}

// served returns the last place of a shared directory whose socket has a listener.
func served(ctx context.Context, dir string) (string, bool) {
	all := places(dir)
	if len(all) == 1 {
		return "", false
	}
	for _, path := range slices.Backward(all) {
		if conn, err := unixsock.Dial(ctx, foldhttp.SocketPath(path)); err == nil {
			_ = conn.Close()
			return path, true
		}
	}
	return "", false
}

// copyUnlessFreed copies a store that is in use to a new folder, which it returns. It returns "" if the store is closed meanwhile.
func copyUnlessFreed(ctx context.Context, home, from string) (string, error) {
	for attempt, began := 0, time.Now(); ; attempt++ {
		to := nextFolder(home)
		failed := copyRunning(ctx, from, to)
		if failed == nil {
			return to, syncDir(home)
		}
		ended := backoff.Sleep(ctx, backoff.Double(poll, attempt, time.Second))
		if err := checkFree(from); !errors.Is(err, store.ErrLocked) {
			return "", err
		}
		if ended != nil || time.Since(began) > patience {
			return "", &noCopyError{failed, ended}
		}
	}
}

// noCopyError matches store.ErrLocked.
type noCopyError struct{ failed, ended error }

func (e *noCopyError) Error() string {
	return fmt.Sprintf("%v, and its process gives no copy: %v", store.ErrLocked, e.failed)
}

func (e *noCopyError) Unwrap() error { return errors.Join(store.ErrLocked, e.failed, e.ended) }

// Hint returns advice for the operator.
func (e *noCopyError) Hint() string {
	return "that process may hang, still be starting, lack disk space or have no socket; start again, or stop it first"
}

// applied returns the cursor of the process that has a store open.
func applied(ctx context.Context, path string) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	r, err := foldhttp.NewClient(path).Status(ctx)
	if err != nil || len(r.Folds) == 0 {
		return 0, err
	}
	return r.Folds[0].Applied, nil
}

// copyRunning makes a store from an export of a process, and from the files that go with its rows.
func copyRunning(ctx context.Context, from, to string) error {
	if hasDamageMark(from) {
		return copyOrigin(from, to)
	}
	if _, err := applied(ctx, from); err != nil { // an export has no time limit, so a process that hangs is found first
		return err
	}
	export, release, err := foldhttp.NewClient(from).Copy(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = release() }()
	// The process removes its export when it closes. Renaming that could take only a part of it.
	scratch, err := artifact.NewScratch(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer func() { _ = scratch.Remove() }() // the next copy removes a leftover
	data := filepath.Join(scratch.Dir(), artifact.DataName)
	if err := linkExport(export, scratch.Dir()); err != nil {
		return err
	}
	for _, name := range layout.Copied.Names() {
		if err := copyIfPresent(from, data, name); err != nil {
			return err
		}
	}
	if err := syncDir(data); err != nil {
		return err
	}
	return os.Rename(data, to)
}

func copyIfPresent(fromDir, toDir, name string) error {
	from, to := filepath.Join(fromDir, name), filepath.Join(toDir, name)
	if name == layout.JournalFolder {
		return copyJournal(from, to)
	}
	if err := fileowner.CopyFile(from, to); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// copyOrigin is copyRunning for a damaged store, which can't be exported. With its origin and its mark, the new process loads
// the rows again unless that store may be their only copy.
func copyOrigin(from, to string) error {
	scratch, err := artifact.NewScratch(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer func() { _ = scratch.Remove() }() // the next copy removes a leftover
	data := filepath.Join(scratch.Dir(), artifact.DataName)
	err = fileowner.Mkdir(data)
	for _, name := range layout.CopiedIfDamaged.Names() {
		err = errors.Join(err, fileowner.CopyFile(filepath.Join(from, name), filepath.Join(data, name)))
	}
	if err := errors.Join(err, syncDir(data)); err != nil {
		return err
	}
	return os.Rename(data, to)
}

// linkExport links every file in an export's manifest into dir.
func linkExport(export, dir string) error {
	text, err := os.ReadFile(filepath.Join(export, artifact.ManifestName))
	if err != nil {
		return err
	}
	m, err := artifact.Parse(text)
	if err != nil {
		return err
	}
	if err := fileowner.Mkdir(filepath.Join(dir, artifact.DataName)); err != nil {
		return err
	}
	for _, f := range m.Files {
		if err := link(export, dir, f.Path); err != nil {
			return err
		}
	}
	return nil
}

// copyJournal copies a journal that is being written. It is at or past the export, and opening it cuts off the rest. Segments
// expire oldest first, so copying them newest first leaves no hole.
func copyJournal(from, to string) error {
	segments, err := os.ReadDir(from)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err = errors.Join(err, fileowner.Mkdir(to)); err != nil {
		return err
	}
	for _, s := range slices.Backward(segments) {
		err := fileowner.CopyFile(filepath.Join(from, s.Name()), filepath.Join(to, s.Name()))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return syncDir(to)
}

// catchUp waits until f has applied what the process at path has by now, for as long as f is starting.
func catchUp(ctx context.Context, f *runtime.Fold, path string) {
	goal, _ := applied(ctx, path) // 0 if it has ended
	for s := f.Status(); s.Applied < goal && s.Starting; s = f.Status() {
		if backoff.Sleep(ctx, poll) != nil {
			return
		}
	}
}

// Starting returns how far a process that starts in dir has come with its work on a whole table, or nil.
func Starting(dir string) *progress.State {
	for _, path := range places(dir) {
		if s := progress.Read(path); s != nil {
			return s
		}
	}
	return nil
}
