package transport

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// Source is a repair.Source for published artifacts. It is safe for concurrent use if its fields do
// not change.
type Source struct {
	Transport *Transport
	// Artifact selects the accepted artifacts. Kinds is required. Leave Scope unset: the repair
	// accepts any scope that covers the fold's.
	Artifact artifact.Options
	// Scratch is the directory that holds one artifact during a restore. It is created if needed.
	// The default is os.TempDir().
	Scratch string
}

var _ repair.Source = (*Source)(nil)

// ScratchDir returns Scratch. A repair without a scratch folder of its own sorts there.
func (s *Source) ScratchDir() string { return s.Scratch }

// Candidates describes all generations, the newest cursor first.
func (s *Source) Candidates(ctx context.Context) ([]repair.Manifest, error) {
	all, err := s.Transport.Manifests(ctx, protocol.Position{})
	if err != nil {
		return nil, err
	}
	out := make([]repair.Manifest, len(all))
	for i, g := range all {
		out[i] = repairManifest(g)
	}
	return out, nil
}

func repairManifest(g Generation) repair.Manifest {
	if g.Err != nil {
		return repair.Manifest{ID: g.Name, Err: g.Err}
	}
	m := &g.Manifest
	return repair.Manifest{ID: g.Name, Created: m.Created, Cursor: m.Cursor, Scope: m.Scope, HasScope: m.HasScope, Log: m.Log, Owed: m.Owed}
}

// Fetch imports the artifact into Scratch and opens it read-only. If it was pruned since
// Candidates, Fetch returns ErrGone and the repair lists again.
func (s *Source) Fetch(ctx context.Context, m repair.Manifest) (repair.Artifact, error) {
	a, err := s.fetch(ctx, m.ID)
	if errors.Is(err, artifact.ErrInvalid) {
		return nil, fmt.Errorf("%w: %w", repair.ErrArtifactInvalid, err)
	}
	if err != nil {
		return nil, err
	}
	return a, nil
}

func (s *Source) fetch(ctx context.Context, name string) (_ *artifact.Opened, err error) {
	m, err := s.Transport.find(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("artifact %q: %w", name, err)
	}
	parent := s.Scratch
	if parent == "" {
		parent = os.TempDir()
	}
	scratch, err := artifact.NewScratch(parent)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, scratch.Remove())
		}
	}()
	dir := filepath.Join(scratch.Dir(), "store")
	if err := s.Transport.Import(ctx, m, dir, s.Artifact); err != nil {
		return nil, err
	}
	opened, err := open(s.Artifact.Kinds, m.Backend, dir)
	if err != nil {
		return nil, fmt.Errorf("artifact %q: %w", name, err)
	}
	return artifact.NewOpened(opened, scratch, repairManifest(Generation{Name: name, Manifest: m})), nil
}

func open(kinds []store.Kind, backend, dir string) (store.Store, error) {
	for _, k := range kinds {
		if k.Backend == backend {
			return k.Open(dir)
		}
	}
	return nil, fmt.Errorf("%w: backend %q is not among the accepted kinds", store.ErrFormat, backend)
}
