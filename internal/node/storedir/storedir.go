package storedir

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// Options describe the node that takes a place.
type Options struct {
	Store  pebblestore.Options
	Logger *slog.Logger
	// HasHooks is true if the user's code receives rows while the node starts.
	HasHooks bool
	// Source returns where the rows come from. It is called only for a damaged store.
	Source func() (Log, error)
	// Adopts is true if the caller receives from Offers, and has no hook that must get each row.
	Adopts bool
}

// Place is where one process has its store.
type Place struct {
	// Path is the store's directory.
	Path string

	opts  Options
	store *pebblestore.Store // the last one that OpenStore has returned, or nil

	home   string
	inUse  io.Closer              // nil if the directory is not shared
	source string                 // the running store that this one was copied from, or ""
	kept   map[string]layout.Copy // other stores as last read, which saves opening them again
	leave  func(layout.Copy)      // set by Opened
	// barred is that method of the fold. It is nil until keepTidy.
	barred func(condition.Duty) *condition.Bar

	offers  chan *Offer
	opened  chan struct{} // closed by Opened
	adopted bool

	// metDamage is true once this start has dealt with damage, which it does only once.
	metDamage bool
	// damage is that of a store which is served as it is. onlyCopy says why that was not set aside.
	damage, onlyCopy error
}

// writesFiles reports whether the node keeps files in a directory.
func (p *Place) writesFiles() bool { return !p.opts.Store.ReadOnly && !p.opts.Store.InMemory }

func (p *Place) dir() Dir { return NewDir(p.opts.Store.FS, p.Path) }

// OpenStore opens the store, and checks it against its origin. The caller closes it.
func (p *Place) OpenStore(ctx context.Context) (store.Store, error) {
	s, err := pebblestore.Open(p.Path, p.opts.Store)
	if err != nil {
		return nil, err
	}
	if p.damage != nil {
		capability.Of(s).Damage.Set(p.damage)
	} else if p.writesFiles() {
		if err = p.finishAdoption(ctx, s); err == nil {
			err = p.dir().Begin(ctx, s)
		}
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	p.store = s
	p.warnOfRoot()
	p.acceptOffers(s)
	if p.inUse == nil {
		return s, nil
	}
	return placedStore{s, p}, nil
}

// warnOfRoot warns if root can't give its files to the store's owner, as without CAP_CHOWN. It judges by the file of
// options, which Pebble writes at each open.
func (p *Place) warnOfRoot() {
	if fileowner.Self() != fileowner.Root || !p.writesFiles() {
		return
	}
	user, other := fileowner.OfStore(p.home)
	if !other {
		return
	}

	names, _ := fs.Glob(os.DirFS(p.Path), "OPTIONS-*") // in ascending order
	if len(names) == 0 {
		return
	}
	if _, given := fileowner.Other(filepath.Join(p.Path, names[len(names)-1])); !given {
		p.opts.Logger.Warn("fold: root is writing to the store of another user, who can't open the new files",
			"dir", p.home, "owner", user.String(),
			"hint", "before that user starts a node, give them back with chown -R")
	}
}

// Opened keeps the origin up to date and the directory tidy, until f is closed. Nobody else may have f yet. After a copy, it waits
// until f has the updates that the running process has applied since, unless f can't catch up or ctx ends.
func (p *Place) Opened(ctx context.Context, f *runtime.Fold) {
	close(p.opened)
	if p.writesFiles() {
		p.dir().Record(core.Tasks(f), p.store)
		watchFiles(core.Tasks(f), p.Path)
	}
	if p.onlyCopy != nil {
		p.opts.Logger.Error("fold: serving what can be read of a damaged store; the node is not ready",
			"store", p.Path, "err", p.onlyCopy.Error(), "hint", runtime.Hint(p.onlyCopy))
	}
	if p.Copied() {
		catchUp(ctx, f, p.source)
	}
	if p.inUse != nil {
		p.keepTidy(f)
	}
}

// Failed gives up the place after a start that failed. It removes a copy whose source is still in use.
func (p *Place) Failed() {
	if p.inUse == nil {
		return
	}
	defer func() { _ = p.inUse.Close() }()
	p.locked(context.Background(), func() {
		_ = p.inUse.Close()
		if p.source != "" && p.Path != p.home && errors.Is(checkFree(p.source), store.ErrLocked) {
			p.warn(remove(p.home, p.Path))
		}
	})
}
