package artifact

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// Opened is an artifact opened in a scratch directory, as returned by a repair.Source.
type Opened struct {
	store.Store
	scratch  *Scratch
	manifest repair.Manifest
}

var _ repair.Artifact = (*Opened)(nil)

// NewOpened returns an Opened that owns s and the scratch directory that contains it.
func NewOpened(s store.Store, scratch *Scratch, m repair.Manifest) *Opened {
	return &Opened{Store: s, scratch: scratch, manifest: m}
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
