package storedir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

// folders returns the numbers of the folders in home, in ascending order.
func folders(home string) (numbers []int) {
	entries, _ := os.ReadDir(home) // opening the store returns the error
	for _, e := range entries {
		n, _ := strconv.Atoi(strings.TrimPrefix(e.Name(), layout.OverlapPrefix))
		if n > 0 && e.IsDir() && e.Name() == folder("", n) {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers
}

func folder(home string, n int) string {
	return filepath.Join(home, layout.OverlapPrefix+strconv.Itoa(n))
}

func nextFolder(home string) string { return folder(home, slices.Max(append(folders(home), 0))+1) }

// places returns home, and then its folders from the oldest to the newest.
func places(home string) []string {
	all := []string{home}
	for _, n := range folders(home) {
		all = append(all, folder(home, n))
	}
	return all
}

// stores is places without a home that has no store, unless that is the only place.
func stores(home string) []string {
	all := places(home)
	if len(all) > 1 && !hasStore(home) {
		return all[1:]
	}
	return all
}

// hasStore reports whether dir may have a store.
func hasStore(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return layout.Marker.Includes(e.Name()) })
}

// lockFile locks a file, which it creates. It returns store.ErrLocked if another has it.
func lockFile(dir, name string) (io.Closer, error) {
	fileowner.PrepareLock(filepath.Join(dir, name))
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	got, err := disk.Lock(f, 0)
	if err == nil && !got {
		err = store.ErrLocked
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return disk.Locked{File: f}, nil
}

// lockDir waits for the directory's lock.
func lockDir(ctx context.Context, home string) (io.Closer, error) {
	for {
		lock, err := lockFile(home, layout.OverlapLock)
		if !errors.Is(err, store.ErrLocked) {
			return lock, err
		}
		if err := backoff.Sleep(ctx, poll); err != nil {
			return nil, fmt.Errorf("wait for another process that is starting: %w", err)
		}
	}
}

// whileFree calls f with the locks of a store. It returns store.ErrLocked if that is in use.
func whileFree(path string, f func() error) error {
	inUse, err := lockFile(path, layout.InUseLock)
	if err != nil {
		return err
	}
	defer func() { _ = inUse.Close() }()
	lock, err := NewDir(nil, path).lock()
	if err != nil {
		return err
	}
	return errors.Join(f(), lock.Close())
}

func checkFree(path string) error { return whileFree(path, func() error { return nil }) }

// remove removes a store unless it is in use.
func remove(home, path string) error {
	return whileFree(path, func() error {
		if path == home {
			return clearHome(home)
		}
		return removeFolder(home, path)
	})
}

func clearHome(home string) error {
	for _, files := range []layout.Handling{layout.Marker, layout.MovedHome} {
		err := eachName(home, files.Includes, func(name string) error { return os.RemoveAll(filepath.Join(home, name)) })
		if err = errors.Join(err, syncDir(home)); err != nil {
			return err
		}
	}
	return nil
}

// removeFolder removes a folder in one step. A damaged store that was set aside in it replaces that of the home.
func removeFolder(home, path string) error {
	aside, homeAside := NewDir(nil, path).Aside(), NewDir(nil, home).Aside()
	if _, err := os.Stat(aside); err == nil {
		if err := errors.Join(os.RemoveAll(homeAside), os.Rename(aside, homeAside)); err != nil {
			return err
		}
	}
	removed := filepath.Join(home, layout.RemovedFolder)
	if err := errors.Join(os.RemoveAll(removed), os.Rename(path, removed), syncDir(home)); err != nil {
		return err
	}
	return os.RemoveAll(removed)
}

// moveHome moves a folder's store into a home that has none. The folder stays whole until the home is.
func moveHome(home, path string) error {
	move := func() error {
		if hasStore(home) { // of a release that does not take the directory's lock
			return nil
		}
		if err := clearHome(home); err != nil {
			return err
		}
		for _, files := range []layout.Handling{layout.MovedHome, layout.Marker} {
			err := eachName(path, files.Includes, func(name string) error { return link(path, home, name) })
			if err = errors.Join(err, syncDir(home)); err != nil {
				return errors.Join(err, clearHome(home))
			}
		}
		return removeFolder(home, path)
	}
	return whileFree(home, func() error { return whileFree(path, move) })
}

// eachName calls f with the names in dir that match, or with all if match is nil.
func eachName(dir string, match func(name string) bool, f func(name string) error) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if err == nil && (match == nil || match(e.Name())) {
			err = f(e.Name())
		}
	}
	return err
}

// link links a file, or the files of a folder, into another directory. It copies where the file system has no hard links.
func link(fromDir, toDir, name string) error {
	from, to := filepath.Join(fromDir, name), filepath.Join(toDir, name)
	if info, err := os.Stat(from); err == nil && info.IsDir() {
		if err := fileowner.Mkdir(to); err != nil {
			return err
		}
		return errors.Join(eachName(from, nil, func(name string) error { return link(from, to, name) }), syncDir(to))
	}
	if os.Link(from, to) == nil {
		return nil
	}
	return fileowner.CopyFile(from, to)
}

// makeDir is like MkdirAll, but syncs each parent so that a power loss cannot remove the directory.
func makeDir(dir string) error {
	parent := filepath.Dir(filepath.Clean(dir))
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	fileowner.PrepareFolder(dir)
	return errors.Join(os.MkdirAll(dir, 0o700), syncDir(parent))
}

func syncDir(dir string) error { return Dir{fs: vfs.Default}.sync(dir) }
