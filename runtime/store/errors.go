package store

import "errors"

// Errors of every store. Those that an operator can act on have a Hint method.
var (
	// ErrClosed is returned by calls after Close.
	ErrClosed = errors.New("store closed")
	// ErrLocked means that this process or another one has the store open.
	ErrLocked = withHint("store is open already",
		"give each fold its own directory; fold status shows the fold that has this one open")
	// ErrCorrupt means that files are damaged or missing in a way that no crash explains.
	ErrCorrupt = withHint("store corrupt",
		"check the disk; then restart a node of fold.Open, which loads its rows again; otherwise import an artifact, or start with an empty directory, which loses the values that the bucket has evicted")
	// ErrFormat means that the files are in a format that this build does not read.
	ErrFormat = withHint("store format not supported",
		"check the path; open the store with the build that wrote it, or start with an empty directory")
	// ErrPoisoned means that an earlier write failed half-way. Reads still work; writes need a re-open.
	ErrPoisoned = withHint("store refuses writes after a failed one",
		"free disk space or repair the disk, then restart the process: the store opens at its last complete commit")
	// ErrBusy means that snapshots, iterators or values are open, so the store was not closed.
	ErrBusy = errors.New("store in use")
	// ErrReadOnly is returned by every call that would write to a store opened read-only.
	ErrReadOnly = errors.New("store is read-only")
	// ErrDiskFull means that too little space is left to write. Reads still work. The same call succeeds once there is
	// room, unless the error also matches ErrPoisoned.
	ErrDiskFull = withHint("disk full", "free disk space; a running fold then goes on by itself; if it failed to open or stays stopped, start the process again")
)

type hintedError struct{ text, hint string }

func withHint(text, hint string) error { return &hintedError{text, hint} }

func (e *hintedError) Error() string { return e.text }

// Hint returns advice for the operator.
func (e *hintedError) Hint() string { return e.hint }
