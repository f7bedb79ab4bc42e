package storedir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// A new node's repair may offer the files of an artifact. They are linked into a scratch folder, which is then renamed
// to an overlap folder. From there they replace the empty store as that of any other process would. So a start
// after a crash finds the empty store, the adopted one, or both.

// Offer is a store that was made from an artifact.
type Offer struct{ scratch *artifact.Scratch }

func (o *Offer) dir() string { return filepath.Join(o.scratch.Dir(), "store") }

var errOpened = errors.New("the node's store is in use")

// Offers returns the channel on which the fold of the last OpenStore may offer a store. The receiver closes the fold,
// and calls Adopt.
func (p *Place) Offers() <-chan *Offer { return p.offers }

// acceptOffers lets the repair of a new store offer another. A start adopts at most one.
func (p *Place) acceptOffers(s *pebblestore.Store) {
	used := !s.Cursor().IsNone() || layout.WasEmpty(s, nil)
	writable := p.dir().onDisk() && p.writesFiles() && p.damage == nil
	if !p.opts.Adopts || p.adopted || used || !writable || p.Path != p.home {
		return
	}
	capability.Of(s).Adopt = func(ctx context.Context, dir string, a layout.Adoption) error {
		offer, err := p.prepare(dir, a)
		if err != nil {
			return err
		}
		select {
		case p.offers <- offer:
			<-ctx.Done()
			return ctx.Err()
		case <-p.opened:
			err = errOpened
		case <-ctx.Done():
			err = ctx.Err()
		}
		return errors.Join(err, offer.scratch.Remove())
	}
}

// adoptionFile has the commit that makes an exporter's store that of this node. The commit waits for the store's first
// use, since Pebble would begin the exporter's pending compactions, and Close would wait for them.
type adoptionFile struct {
	Cursor []byte     `json:"cursor"`
	Ops    []store.Op `json:"ops"`
}

// prepare links an artifact's files into a scratch folder, and adds the adoptionFile.
func (p *Place) prepare(files string, a layout.Adoption) (_ *Offer, err error) {
	offer := new(Offer)
	if offer.scratch, err = artifact.NewScratch(filepath.Join(p.home, layout.ArtifactsFolder)); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, offer.scratch.Remove())
		}
	}()
	dir := offer.dir()
	if err := fileowner.Mkdir(dir); err != nil {
		return nil, err
	}
	err = eachName(files, layout.FromArtifact.Includes, func(name string) error { return link(files, dir, name) })
	if err != nil {
		return nil, err
	}
	p.logStep("linked")
	text, _ := json.Marshal(adoptionFile{a.Cursor.AppendBytes(nil), a.Ops()}) // of bytes
	f, err := os.OpenFile(filepath.Join(dir, layout.AdoptionFile), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	fileowner.Inherit(f.Name())
	_, err = f.Write(text)
	return offer, errors.Join(err, f.Sync(), f.Close(), syncDir(dir))
}

// finishAdoption commits and removes the adoptionFile of a store that was just opened, if it has one.
func (p *Place) finishAdoption(ctx context.Context, s store.Store) error {
	path := filepath.Join(p.Path, layout.AdoptionFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || !p.dir().onDisk() {
		return nil
	}
	var a adoptionFile
	var cursor kv.Cursor
	if err == nil {
		err = json.Unmarshal(text, &a)
	}
	if err == nil {
		cursor, err = kv.ParseCursor(a.Cursor)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: %w", store.ErrCorrupt, path, err)
	}
	if cursor.Revision() == s.Cursor().Revision() { // or else an earlier release has used the store since
		if err := s.Apply(ctx, &store.Batch{Ops: a.Ops}, cursor); err != nil {
			return err
		}
		if err := s.Sync(ctx); err != nil {
			return err
		}
		p.logStep("committed")
	}
	return errors.Join(os.Remove(path), syncDir(p.Path))
}

// Adopt replaces the store, which must be closed, with an offered one.
func (p *Place) Adopt(ctx context.Context, offer *Offer) (err error) {
	p.adopted, p.store = true, nil
	defer func() { _ = offer.scratch.Remove() }() // the next start does so otherwise
	lock, err := lockDir(ctx, p.home)
	if err != nil {
		return explainLock(err)
	}
	defer func() { _ = lock.Close() }()
	p.logStep("prepared")
	path := nextFolder(p.home)
	if err := os.Rename(offer.dir(), path); err != nil {
		return err
	}
	if err := syncDir(p.home); err != nil {
		return err
	}
	p.logStep("renamed")
	_ = os.RemoveAll(filepath.Join(p.home, layout.ArtifactsFolder, layout.DownloadFolder)) // or the running node does
	if p.inUse != nil {
		_ = p.inUse.Close()
	}
	if err := remove(p.home, p.home); err != nil {
		return err
	}
	p.logStep("removed the empty store")
	if err := moveHome(p.home, path); err != nil {
		return err
	}
	p.logStep("moved")
	if p.inUse == nil {
		return nil
	}
	inUse, err := lockFile(p.Path, layout.InUseLock)
	if err == nil {
		p.inUse = inUse
	}
	return err
}

// Discard removes an offered store that is not adopted.
func (o *Offer) Discard() { _ = o.scratch.Remove() } // the next start does so otherwise

func (p *Place) logStep(done string) {
	p.opts.Logger.Debug("fold: adopting an artifact's files", "step", done)
}
