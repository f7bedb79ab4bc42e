package storedir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const (
	// tidyEvery is the interval at which a process looks for stores that others have left.
	tidyEvery = 2 * time.Second
	// leaveWait bounds the wait of a closing process for the directory's lock. Whoever holds it longer tidies up later.
	leaveWait = time.Second
)

// Take returns the place of the newest store in dir. If a process has one open, Take copies that if beside is true, and
// otherwise returns store.ErrLocked or leaves that to pebblestore.Open.
func Take(ctx context.Context, dir string, beside bool, o Options) (*Place, error) {
	if dir != "" && !filepath.IsAbs(dir) {
		dir = NewDir(o.Store.FS, dir).path // absolute, since the program may change its working directory
	}

	p := &Place{Path: dir, home: dir, opts: o, kept: map[string]layout.Copy{}}
	p.offers, p.opened = make(chan *Offer), make(chan struct{})
	switch {
	case o.Store.InMemory:
		return p, nil
	case dir == "":
		return nil, errors.New("no directory for the store; to do without one, pass fold.InMemory()")
	case o.Store.FS != nil && vfs.Root(o.Store.FS) != vfs.Default, !beside && len(folders(dir)) == 0:
		return p, nil
	case o.Store.ReadOnly:
		p.Path = Find(ctx, dir)
		return p, nil
	}

	if beside { // root may be checking the configuration of a service that has not used fold yet
		if user, ok := fileowner.PrepareStore(dir); ok {
			o.Logger.Warn("fold: running as root, so the new store belongs to the owner of its folder",
				"dir", dir, "owner", user.String(),
				"hint", "if only root runs this node, stop it and use chown -R root on the directory")
		}
	}

	if err := makeDir(dir); err != nil {
		return nil, err
	}
	lock, err := lockDir(ctx, dir)
	if err != nil {
		return nil, explainLock(err)
	}
	defer func() { _ = lock.Close() }()
	if err := p.choose(ctx, beside); err != nil {
		return nil, err
	}
	if p.inUse, err = lockFile(p.Path, layout.InUseLock); err != nil {
		return nil, err
	}
	return p, nil
}

// Copied reports whether the store began as a copy of a running process's.
func (p *Place) Copied() bool { return p.source != "" }

// choose sets Path, and removes the stores that the one there replaces.
func (p *Place) choose(ctx context.Context, beside bool) (err error) {
	var free []string
	sources := map[string]string{} // of the new copies
	defer func() {
		for path := range sources {
			if (err != nil || path != p.Path) && hasStore(path) {
				p.warn(remove(p.home, path))
			}
		}
	}()
	for _, path := range places(p.home) {
		copied, err := "", checkFree(path)
		if beside && errors.Is(err, store.ErrLocked) {
			copied, err = copyUnlessFreed(ctx, p.home, path)
		}
		switch {
		case err != nil:
			return err
		case copied != "": // of equal stores, one that a process runs with is known to work
			free, sources[copied] = slices.Insert(free, 0, copied), path
		case path != p.home || hasStore(path):
			free = append(free, path)
		}
	}
	p.warn(os.RemoveAll(filepath.Join(p.home, layout.RemovedFolder)))
	if len(folders(p.home)) == 0 {
		return nil
	}
	var own layout.Copy
	if p.Path, own, err = newest(free); err != nil {
		return err
	}
	if p.source = sources[p.Path]; p.source != "" {
		p.opts.Logger.Info("fold: starting from a copy of the running process's store", "from", p.source, "store", p.Path)
	}
	p.tidy(own)
	p.goHome()
	return nil
}

// tidy removes the unused stores that own, the durable state of this one, replaces.
func (p *Place) tidy(own layout.Copy) {
	for _, path := range p.others() {
		if was, known := p.kept[path]; known && !layout.Replaces(own, was) || checkFree(path) != nil {
			continue
		}
		other, err := describe(path)
		if errors.Is(err, os.ErrNotExist) && !hasStore(path) { // a start beside a damaged store ended before it had one
			err = nil
		}
		if err == nil && layout.Replaces(own, other) {
			delete(p.kept, path)
			err = remove(p.home, path)
		} else {
			p.kept[path] = other
		}
		if err != nil && !errors.Is(err, store.ErrLocked) {
			p.warn(err)
			p.kept[path] = layout.Copy{Log: -1} // nothing replaces it, so only the next process tries again
		}
	}
}

// others returns the other stores of the directory.
func (p *Place) others() []string {
	return slices.DeleteFunc(places(p.home), func(path string) bool { return path == p.Path || path == p.home && !hasStore(path) })
}

// goHome moves the store, which must be closed, if it is the only one.
func (p *Place) goHome() {
	if p.Path == p.home || len(p.others()) > 0 {
		return
	}
	p.warn(moveHome(p.home, p.Path))
	if _, err := os.Stat(p.Path); errors.Is(err, os.ErrNotExist) {
		p.Path = p.home
	}
}

func (p *Place) warn(err error) {
	if err != nil {
		p.opts.Logger.Warn("fold: a store of an overlapping restart stays where it is", "dir", p.home, "err", err)
	}
}

// locked calls f with the directory's lock, unless that takes longer than leaveWait.
func (p *Place) locked(ctx context.Context, f func()) {
	ctx, cancel := context.WithTimeout(ctx, leaveWait)
	defer cancel()
	if lock, err := lockDir(ctx, p.home); err == nil {
		defer func() { _ = lock.Close() }()
		f()
	}
}

// placedStore is a store in a shared directory. After Opened, closing it gives up the place.
type placedStore struct {
	*pebblestore.Store
	place *Place
}

// Groups implements groups.Source, since reads pass through unchanged.
func (s placedStore) Groups() (groups.File, uint64) { return capability.Groups(s.Store) }

func (s placedStore) Close() error {
	own := s.place.durable(context.Background())
	err := s.Store.Close()
	if s.place.leave != nil && !errors.Is(err, store.ErrBusy) {
		s.place.leave(own)
	}
	return err
}

// durable syncs and describes the open store. If that fails, or the node is unfit, it returns the zero value, which replaces no rows.
func (p *Place) durable(ctx context.Context) layout.Copy {
	own, err := layout.CopyOf(p.store, capability.Of(p.store).Marks)
	if err != nil || p.store.Sync(ctx) != nil || p.barred == nil || p.barred(condition.ReplaceStore) != nil {
		return layout.Copy{}
	}
	return own
}

// keepTidy removes the stores that others leave, until f is closed.
func (p *Place) keepTidy(f *runtime.Fold) {
	p.barred = f.Barred
	tidy := func(ctx context.Context) (task.Next, error) {
		if len(p.others()) > 0 {
			p.locked(ctx, func() { p.tidy(p.durable(ctx)) })
		}
		return task.Next{}, nil
	}
	core.Tasks(f).Add(task.Task{
		Name: "remove unused stores", Do: tidy, Delay: tidyEvery, Every: task.Pace{Least: tidyEvery},
	})
	p.leave = func(own layout.Copy) {
		defer func() { _ = p.inUse.Close() }()
		p.locked(context.Background(), func() {
			_ = p.inUse.Close()
			p.tidy(own)
			p.goHome()
		})
	}
}

// newest returns the newest of some unused stores, and of equal ones the first. One that does not open comes last.
func newest(paths []string) (path string, best layout.Copy, err error) {
	for i, other := range paths {
		c, err := describe(other)
		if err != nil && len(paths) > 1 && !unreadable(err) {
			return "", best, fmt.Errorf("find the newest store: %w", err)
		}
		if i == 0 || layout.Newer(c, best) {
			path, best = other, c
		}
	}
	return path, best, nil
}

func unreadable(err error) bool {
	return errors.Is(err, store.ErrCorrupt) || errors.Is(err, store.ErrFormat) || errors.Is(err, os.ErrNotExist)
}

// describe reads an unused store. With an error it returns the zero value.
func describe(path string) (layout.Copy, error) {
	s, err := pebblestore.Kind().Open(path)
	if err != nil {
		return layout.Copy{}, err
	}
	c, err := layout.CopyOf(s, capability.Of(s).Marks)
	if err = errors.Join(err, s.Close()); err != nil {
		return layout.Copy{}, err
	}
	c.Damaged = hasDamageMark(path)
	return c, nil
}

func hasDamageMark(path string) bool {
	_, err := os.Stat(filepath.Join(path, layout.DamageFile))
	return err == nil
}
