package logstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/typedfold/fold/runtime/store"
)

// ExportName is the log's file name when the store's path is a directory.
const ExportName = "fold.snap"

// Export writes a compacted log to ExportName in dir, which must be absent or empty. It reads the
// file back, and removes it unless the cursor and key count match. Open(dir) opens the export.
func (s *Store) Export(ctx context.Context, dir string) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("logstore: export to %s: %w", dir, err)
	}
	v, err := s.hold()
	if err != nil {
		return err
	}
	defer s.release()
	if s.o.ReadOnly {
		return s.readOnlyError()
	}
	names, err := s.o.FS.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return ioError("export to", dir, err)
	}
	if len(names) > 0 {
		return fmt.Errorf("logstore: export to %s: the directory holds %d files, it must be empty", dir, len(names))
	}
	if err := makeDir(s.o.FS, dir); err != nil {
		return ioError("export to", dir, err)
	}
	path := filepath.Join(dir, ExportName)
	w := rewriter{fs: s.o.FS, path: path}
	file, size, err := w.run(ctx, v.tree, v.cursor)
	if err == nil {
		err = verify(path, file, size, v)
	}
	if file != nil {
		err = errors.Join(err, file.Close())
		if err != nil {
			err = errors.Join(err, s.o.FS.Remove(path))
		}
	}
	return err
}

// verify reads an exported file back.
func verify(path string, file File, size int64, v *view) error {
	l, err := load(path, file, size)
	if err != nil {
		return err
	}
	if l.cursor != v.cursor || l.table.tree.Len() != v.tree.Len() || l.torn != 0 {
		return fmt.Errorf("logstore: export to %s: %w: wrote cursor %v and %d keys, read back %v and %d",
			path, store.ErrCorrupt, v.cursor, v.tree.Len(), l.cursor, l.table.tree.Len())
	}
	return nil
}
