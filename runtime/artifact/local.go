package artifact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/repair"
)

// LocalSource is a repair.Source that reads artifacts from the subdirectories of Dir. It skips
// names that begin with ".", such as unfinished exports, and modifies nothing.
type LocalSource struct {
	// Dir is the directory that contains the artifacts.
	Dir string
	// Artifact selects the accepted artifacts. Kinds is required. Leave Scope unset: the repair
	// accepts any scope that covers the fold's.
	Artifact Options
	// Scratch is the directory that holds one artifact's copy during a restore. It is created if
	// needed. The default is os.TempDir().
	Scratch string
}

var _ repair.Source = (*LocalSource)(nil)

// ScratchDir returns Scratch. A repair without a scratch folder of its own sorts there.
func (s *LocalSource) ScratchDir() string { return s.Scratch }

// Candidates returns the artifacts' manifests, newest cursor first. Unusable artifacts come last,
// with Err set. A missing or empty Dir has no candidates.
func (s *LocalSource) Candidates(ctx context.Context) ([]repair.Manifest, error) {
	entries, err := os.ReadDir(s.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list artifacts: %w", fileowner.Explain(err))
	}
	var found []repair.Manifest
	for _, e := range entries {
		if !e.IsDir() || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("list artifacts: %w", err)
		}
		m, err := s.Describe(e.Name())
		if err != nil {
			return nil, err
		}
		found = append(found, m)
	}
	slices.SortStableFunc(found, func(a, b repair.Manifest) int { return cmp.Compare(b.Cursor.Revision(), a.Cursor.Revision()) })
	return found, nil
}

// Describe returns the manifest of the named artifact, with Err set if it is unusable.
func (s *LocalSource) Describe(name string) (repair.Manifest, error) {
	m, err := s.manifest(name)
	if err == nil && m.Cursor.IsNone() {
		err = invalid(ManifestName, "the artifact has no cursor")
	}
	switch {
	case errors.Is(err, ErrInvalid):
		return repair.Manifest{ID: name, Err: repairError(name, err)}, nil
	case err != nil:
		return repair.Manifest{}, repairError(name, err)
	}
	return repairManifest(name, &m), nil
}

func (s *LocalSource) manifest(name string) (Manifest, error) {
	if err := s.Artifact.Validate(); err != nil {
		return Manifest{}, err
	}
	if !filepath.IsLocal(name) || filepath.Base(name) != name || name == "." {
		return Manifest{}, invalid(fmt.Sprintf("%.80q", name), "invalid directory name")
	}
	root, m, err := openFolder(filepath.Join(s.Dir, name))
	if err != nil {
		return m, err
	}
	_, err = s.Artifact.kind(&m)
	return m, errors.Join(err, root.Close())
}

func repairManifest(name string, m *Manifest) repair.Manifest {
	return repair.Manifest{ID: name, Created: m.Created, Cursor: m.Cursor, Scope: m.Scope, HasScope: m.HasScope, Log: m.Log, Owed: m.Owed}
}

// repairError adds the artifact's name to err, and repair.ErrArtifactInvalid if a retry cannot help.
func repairError(name string, err error) error {
	if errors.Is(err, ErrInvalid) {
		err = fmt.Errorf("%w: %w", repair.ErrArtifactInvalid, err)
	}
	return fmt.Errorf("artifact %q: %w", name, err)
}

// Fetch imports an artifact into Scratch and opens it read-only. If it is invalid or missing, the
// error matches repair.ErrArtifactInvalid.
func (s *LocalSource) Fetch(ctx context.Context, m repair.Manifest) (repair.Artifact, error) {
	a, err := s.fetch(ctx, m.ID)
	if err != nil {
		return nil, repairError(m.ID, err)
	}
	return a, nil
}

func (s *LocalSource) fetch(ctx context.Context, name string) (_ *Opened, err error) {
	if _, err := s.manifest(name); err != nil {
		return nil, err
	}
	parent := s.Scratch
	if parent == "" {
		parent = os.TempDir()
	}
	scratch, err := NewScratch(parent)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, scratch.Remove())
		}
	}()
	dir := filepath.Join(scratch.Dir(), "store")
	m, err := Import(ctx, filepath.Join(s.Dir, name), dir, s.Artifact)
	if err != nil {
		return nil, err
	}
	k, err := s.Artifact.kind(&m)
	if err != nil {
		return nil, err
	}
	opened, err := k.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("open the copy: %w", err)
	}
	return NewOpened(opened, scratch, repairManifest(name, &m)), nil
}
