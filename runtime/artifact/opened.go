package artifact

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// Opened is an artifact opened in a scratch directory, as returned by a repair.Source.
type Opened struct {
	store.Store
	capabilities //lint:ignore U1000 capability.Of finds it by its method

	scratch  *Scratch
	manifest repair.Manifest
}

type capabilities = capability.Holder

var _ repair.Artifact = (*Opened)(nil)

// NewOpened returns an Opened that owns s and the scratch directory that contains it.
func NewOpened(s store.Store, scratch *Scratch, m repair.Manifest) *Opened {
	a := &Opened{Store: s, scratch: scratch, manifest: m}
	capability.Of(a).Usage = capability.Of(s).Usage
	return a
}

// Manifest returns the artifact's description.
func (a *Opened) Manifest() repair.Manifest { return a.manifest }

// Close closes the store and removes the directory. If the store is in use, it returns
// store.ErrBusy and does neither.
func (a *Opened) Close() error {
	err := a.Store.Close()
	if errors.Is(err, store.ErrBusy) {
		return fmt.Errorf("artifact %q: %w", a.manifest.ID, err)
	}
	if err := errors.Join(err, a.scratch.Remove()); err != nil {
		return fmt.Errorf("artifact %q: %w", a.manifest.ID, err)
	}
	return nil
}

// Scratch is a hidden temporary directory. If its process is killed, the next export, import or
// CleanStages in the same parent removes it.
type Scratch struct{ stage *stage }

// NewScratch creates a Scratch in parent. It creates parent if needed, and removes directories that
// dead processes left there.
func NewScratch(parent string) (*Scratch, error) {
	parent, err := filepath.Abs(parent)
	if err != nil {
		return nil, fmt.Errorf("scratch folder: %w", err)
	}
	if err := fileowner.MkdirAll(parent); err != nil {
		return nil, fmt.Errorf("scratch folder: %w", fileowner.Explain(err))
	}
	s, err := newStage(filepath.Join(parent, stagePrefix+"none"), nil)
	if err != nil {
		return nil, fmt.Errorf("scratch folder: %w", fileowner.Explain(markDiskFull(err)))
	}
	return &Scratch{stage: s}, nil
}

// Dir returns the directory's path. Callers must not replace the lock file that it contains.
func (s *Scratch) Dir() string { return s.stage.dir }

// Remove removes the directory and its contents. It may be called more than once.
func (s *Scratch) Remove() error {
	if err := s.stage.remove(); err != nil {
		return fmt.Errorf("scratch folder: %w", err)
	}
	return nil
}
