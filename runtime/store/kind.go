package store

// Kind describes a Store implementation to code that has only its exported files, as in an
// artifact.
type Kind struct {
	// Backend is the implementation's name in Info and in an artifact's manifest.
	Backend string
	// Reads reports whether this build can read the given Info.Format.
	Reads func(format string) bool
	// Open opens the export in dir read-only. It creates, changes and removes nothing there.
	Open func(dir string) (Store, error)
}
