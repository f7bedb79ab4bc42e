package pebblestore

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// DamageError is returned by Open when durable data is missing, which a crash cannot cause. It
// matches store.ErrCorrupt.
type DamageError struct {
	// Path is the damaged file, or the store's directory if no single file is identified.
	Path string
	// Offset is the start of the first bad record, or -1 if Path is the directory.
	Offset int64
	Reason string
}

func (e *DamageError) Error() string {
	if e.Offset < 0 {
		return fmt.Sprintf("%s: %v: %s", e.Path, store.ErrCorrupt, e.Reason)
	}
	return fmt.Sprintf("%s: %v at offset %d: %s", e.Path, store.ErrCorrupt, e.Offset, e.Reason)
}

func (e *DamageError) Unwrap() error { return store.ErrCorrupt }

// Hint returns advice for the operator.
func (e *DamageError) Hint() string {
	return "check the disk; then restore an artifact, or start with an empty directory: " +
		"the node fills it from the bucket, except for values that the bucket has evicted"
}

// carrierLine is the text of the error that Pebble joins to a corruption error to carry its details.
const carrierLine = "\n<corruption detail carrier>"

// fileError is a corruption error of Pebble whose text has the damaged file in place of carrierLine.
type fileError struct {
	path string
	err  error
}

func (e *fileError) Error() string {
	return e.path + ": " + strings.ReplaceAll(e.err.Error(), carrierLine, "")
}

func (e *fileError) Unwrap() error { return e.err }

// nameFile returns err as a *fileError if its text has carrierLine, and otherwise unchanged.
func nameFile(err error) error {
	if err == nil {
		return nil
	}
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil && strings.Contains(err.Error(), carrierLine) {
		return &fileError{info.Path, err}
	}
	return err
}

// pebbleText formats a message of Pebble, whose arguments may be corruption errors.
func pebbleText(format string, args ...any) string {
	return strings.ReplaceAll(fmt.Sprintf(format, args...), carrierLine, "")
}

// reportDamage logs the first damage, and leaves a mark for the next start. That may not read the same block for a long time.
func (s *Store) reportDamage(found error) {
	s.opts.Logger.Error("the store is damaged", "component", Backend, "store", s.dir, "err", found.Error())
	if s.opts.ReadOnly {
		return
	}
	if err := s.writeMark(found); err != nil {
		s.opts.Logger.Error("the damage can't be recorded for the next start", "component", Backend, "store", s.dir, "err", err.Error())
	}
}

func (s *Store) writeMark(found error) error {
	fsys := privateFS{s.opts.FS}
	f, err := fsys.Create(fsys.PathJoin(s.path, layout.DamageFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintln(f, found) // on a full disk, an empty mark works too
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	dir, err := fsys.OpenDir(s.path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// tableFS reports an sstable that was cut while it was open as corrupt. Pebble would return a plain EOF.
type tableFS struct{ vfs.FS }

func (f tableFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return file, err
	}
	return tableFile{file}, nil
}

// Unwrap returns the underlying file system.
func (f tableFS) Unwrap() vfs.FS { return f.FS }

type tableFile struct{ vfs.File }

func (f tableFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	if n < len(b) && errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: the table ends before offset %d", pebble.ErrCorruption, offset+int64(len(b)))
	}
	return n, err
}

// isOptionsDamage reports whether Pebble refused the OPTIONS file, which has no checksum. So it is damaged, or belongs to
// another program's database. These errors have no sentinel, so tests pin their text.
func isOptionsDamage(err error) bool {
	return strings.HasPrefix(err.Error(), "pebble: comparer name from file") || strings.HasPrefix(err.Error(), "pebble: merger name from file") ||
		errors.As(err, new(pebble.ErrMissingWALRecoveryDir))
}
