package artifact

import (
	"fmt"
	"os"
	"path/filepath"
)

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
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return nil, fmt.Errorf("scratch folder: %w", err)
	}
	s, err := newStage(filepath.Join(parent, stagePrefix+"none"), nil)
	if err != nil {
		return nil, fmt.Errorf("scratch folder: %w", markDiskFull(err))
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
