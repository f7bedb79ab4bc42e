package artifact

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
)

// A staging directory's name starts with stagePrefix. It contains a lock file, held by its process,
// and the directory being built.
const (
	stagePrefix = ".fold-artifact-"
	stageLock   = "lock"
	stageNew    = "new"
	stageDead   = ".dead" // suffix while it is being removed
)

// maxStageTries bounds the retries of a step that a concurrent cleanup has undone.
const maxStageTries = 100

// steps is an optional test hook, called before each step that changes the disk. Its error fails
// the step.
type steps func(name string) error

func (s steps) at(name string) error {
	if s == nil {
		return nil
	}
	return s(name)
}

// serialized serializes calls of s.
func (s steps) serialized() steps {
	if s == nil {
		return nil
	}
	var mu sync.Mutex
	return func(name string) error {
		mu.Lock()
		defer mu.Unlock()
		return s(name)
	}
}

// stage is a hidden directory next to dest, so that one rename can publish its contents.
type stage struct {
	dest string
	dir  string
	lock *os.File
	step steps
	// published is set after the rename to dest.
	published bool
}

// newStage creates a stage next to dest, which must be absent or empty. Its parent must exist.
func newStage(dest string, step steps) (*stage, error) {
	dest, err := filepath.Abs(dest)
	if err != nil {
		return nil, err
	}
	if err := checkDest(dest); err != nil {
		return nil, err
	}
	parent := filepath.Dir(dest)
	// A stage that cannot be removed belongs to another user. Only CleanStages reports it.
	_ = CleanStages(parent)
	for range maxStageTries {
		s, err := tryStage(parent)
		if err != nil {
			return nil, err
		}
		if s != nil {
			s.dest, s.step = dest, step.serialized()
			return s, nil
		}
	}
	return nil, fmt.Errorf("%d staging directories in %s were removed right after their creation", maxStageTries, parent)
}

func checkDest(dest string) error {
	i, err := os.Lstat(dest)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !i.IsDir() {
		return fmt.Errorf("%s exists and is not a directory", dest)
	}
	d, err := os.Open(dest)
	if err != nil {
		return err
	}
	defer d.Close()
	names, err := d.Readdirnames(1)
	switch {
	case isVolumeRoot(dest): // no rename can replace a mount point
		return fmt.Errorf("%s is not empty: it is the root of a volume, so name a directory inside it", dest)
	case len(names) > 0:
		return fmt.Errorf("%s is not empty: it holds %q", dest, names[0])
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

// tryStage creates and locks a stage. It returns nil if a concurrent cleanup removed it first.
func tryStage(parent string) (*stage, error) {
	dir, err := os.MkdirTemp(parent, stagePrefix+"*")
	if err != nil {
		return nil, err
	}
	fileowner.Inherit(dir)
	lock, err := takeLock(dir, true)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &stage{dir: dir, lock: lock}, nil
}

// takeLock locks a stage's lock file. It returns fs.ErrNotExist if the file was removed meanwhile
// or is a link, and a nil file if the lock is held and wait is false. The parent may be writable by
// others, like /tmp, so links out of it are not followed.
func takeLock(stage string, wait bool) (*os.File, error) {
	root, err := os.OpenRoot(filepath.Dir(stage))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	name := filepath.Join(filepath.Base(stage), stageLock)
	f, err := root.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	fileowner.Inherit(filepath.Join(stage, stageLock))
	got, err := flock(f, wait)
	if err == nil && got {
		if got, err = disk.StillNamed(root, name, f); err == nil && !got {
			err = fs.ErrNotExist
		}
	}
	if err != nil || !got {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// orphanAge is the age at which a staging directory counts as abandoned on systems without flock.
const orphanAge = 24 * time.Hour

// flock locks f. On a system without locks it succeeds if wait is set or the file is older than orphanAge.
func flock(f *os.File, wait bool) (got bool, err error) {
	var mode disk.Mode
	if wait {
		mode = disk.Wait
	}
	if got, err = disk.Lock(f, mode); err != disk.ErrNoLocks {
		return got, err
	}
	i, err := f.Stat()
	return err == nil && (wait || time.Since(i.ModTime()) > orphanAge), err
}

// CleanStages removes the staging directories that dead processes left in parent, and keeps those
// in use by any process. Exports and imports call it for their destination's parent.
func CleanStages(parent string) error {
	entries, err := os.ReadDir(parent)
	if err != nil {
		return fmt.Errorf("clean up: %w", err)
	}
	var all error
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), stagePrefix) {
			continue
		}
		if err := cleanStage(filepath.Join(parent, e.Name())); err != nil {
			all = errors.Join(all, fmt.Errorf("clean up: %w", err))
		}
	}
	return all
}

// cleanStage renames an unlocked stage before emptying it, so that a process that has just created
// it finds it gone rather than half removed.
func cleanStage(dir string) error {
	if strings.HasSuffix(dir, stageDead) {
		return removeStage(dir)
	}
	lock, err := takeLock(dir, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // removed concurrently
	}
	if err != nil || lock == nil {
		return err
	}
	switch err = os.Rename(dir, dir+stageDead); {
	case err == nil:
		err = removeStage(dir + stageDead)
	case errors.Is(err, fs.ErrNotExist):
		err = nil // its owner was removing it
	}
	return errors.Join(err, lock.Close())
}

// removeStage removes dir. A concurrent takeLock can create the lock file again after dir was emptied, even
// under its new name. Each caller does so at most once, so a few tries are enough.
func removeStage(dir string) (err error) {
	for range maxStageTries {
		if err = os.RemoveAll(dir); !errors.Is(err, fs.ErrExist) { // matches ENOTEMPTY
			break
		}
	}
	return err
}

// new returns the path of the directory being built.
func (s *stage) new() string { return filepath.Join(s.dir, stageNew) }

// publish renames a folder of the stage, in which everything is synced, to the destination.
func (s *stage) publish(from string) error {
	if err := s.step.at("rename"); err != nil {
		return err
	}
	_, err := os.Lstat(s.dest)
	empty := err == nil
	if err := renameFolder(from, s.dest); err != nil {
		return err
	}
	if err := s.syncDir(filepath.Dir(s.dest)); err != nil {
		// The rename is not durable, so undo it.
		err = errors.Join(err, os.Rename(s.dest, from))
		if empty {
			err = errors.Join(err, os.Mkdir(s.dest, 0o700))
		}
		return err
	}
	s.published = true
	return nil
}

// remove removes the stage and is idempotent. After publish it ignores errors: at most an empty
// directory remains, for the next cleanup.
func (s *stage) remove() error {
	if s.lock == nil {
		return nil
	}
	err := errors.Join(s.step.at("remove"), removeStage(s.dir), s.lock.Close())
	s.lock = nil
	if s.published {
		return nil
	}
	return err
}

// syncTree makes all folders at and below dir durable, the deepest first.
func (s *stage) syncTree(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() {
			if err := s.syncTree(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return s.syncDir(dir)
}

func (s *stage) syncDir(dir string) error {
	if err := s.step.at("sync folder"); err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(disk.SyncFolder(d), d.Close())
}

func (s *stage) syncFile(f *os.File) error {
	if err := s.step.at("sync file"); err != nil {
		return err
	}
	return f.Sync()
}

// writeManifest writes and syncs the manifest, but does not sync dir.
func (s *stage) writeManifest(dir string, m *Manifest) error {
	if err := s.step.at("manifest"); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, ManifestName), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	fileowner.Inherit(f.Name())
	_, err = f.Write(m.raw)
	if err == nil {
		err = s.syncFile(f)
	}
	return errors.Join(err, f.Close())
}

func isVolumeRoot(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, "lost+found"))
	return err == nil
}
