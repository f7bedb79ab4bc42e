package layout

import (
	"os"

	"github.com/typedfold/fold/runtime/store"
)

// Loading or adopting a log that was never written leaves no cursor, so a file beside the store records it. If anything about
// that file fails, the next start counts as a first one again.

// emptyFile returns that file, or "" for a store without a path.
func emptyFile(s store.Store) string {
	if s == nil {
		return ""
	}
	if _, err := os.Stat(s.Info().Path); err != nil {
		return ""
	}
	return store.SidePath(s.Info().Path, emptyName)
}

// SaveEmpty records whether the store's last load left it without a cursor. dir is the store's MarkDir, or nil.
func SaveEmpty(s store.Store, dir MarkDir, empty bool) {
	if dir != nil {
		_ = dir.Set(emptyName, empty)
	} else if empty {
		_ = os.WriteFile(emptyFile(s), nil, 0o600)
	} else {
		_ = os.Remove(emptyFile(s))
	}
}

// WasEmpty returns what SaveEmpty has recorded.
func WasEmpty(s store.Store, dir MarkDir) bool {
	if dir != nil {
		return dir.Has(emptyName)
	}
	_, err := os.Stat(emptyFile(s))
	return err == nil
}

// MarkDir gives access to empty files in the directory of a store that package os can't reach, such as one in memory.
type MarkDir interface {
	// Set creates or removes the file.
	Set(name string, present bool) error
	Has(name string) bool
}
