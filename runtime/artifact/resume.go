package artifact

import (
	"context"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/typedfold/fold/internal/sys/fileowner"
)

// leastKept is the size below which a file is cheaper to download again than to skip.
const leastKept = 1 << 20

// keptFiles is the folder Options.Resume, whose files are named by their hashes. It only saves time, so all errors are
// ignored, and each file is hashed again before it is used.
type keptFiles string

// prune removes the files that m lacks, and returns the size of the others.
func (k keptFiles) prune(m *Manifest) (size int64) {
	if k == "" {
		return 0
	}
	sizes := map[string]int64{}
	for _, f := range m.Files {
		sizes[f.Hash.String()] = f.Size
	}
	entries, _ := os.ReadDir(string(k))
	for _, e := range entries {
		if n, listed := sizes[e.Name()]; listed {
			size += n
		} else {
			_ = os.Remove(filepath.Join(string(k), e.Name()))
		}
	}
	return size
}

func (k keptFiles) path(f File) string { return filepath.Join(string(k), f.Hash.String()) }

// keep links a file of the artifact in dir into the folder.
func (k keptFiles) keep(dir string, f File) {
	if k != "" && f.Size >= leastKept && fileowner.MkdirAll(string(k)) == nil {
		_ = os.Link(filepath.Join(dir, f.Path), k.path(f))
	}
}

// reuse links a kept file into the artifact in dir, and returns it open for a sync. It returns nil if there is none.
func (k keptFiles) reuse(ctx context.Context, dir string, f File) *os.File {
	if k == "" || f.Size < leastKept {
		return nil
	}
	file, err := os.OpenFile(k.path(f), os.O_RDWR, 0)
	if err != nil {
		return nil
	}
	h, err := copyHashed(ctx, io.Discard, file, f.Size)
	sound := err == nil && h == f.Hash && atEnd(file) == nil
	if sound && fileowner.MkdirAll(filepath.Join(dir, path.Dir(f.Path))) == nil &&
		os.Link(k.path(f), filepath.Join(dir, f.Path)) == nil {
		return file
	}
	_ = file.Close()
	if ctx.Err() == nil {
		_ = os.Remove(k.path(f))
	}
	return nil
}

// skip passes over a file's header, content and padding.
func (t *tarReader) skip(f File) (err error) {
	n := tarBlock + f.Size + int64(tarPadding(f.Size))
	if s, ok := t.r.(io.Seeker); ok {
		_, err = s.Seek(n, io.SeekCurrent)
	} else {
		_, err = io.CopyN(io.Discard, t.r, n)
	}
	return markTruncated(err, f.Path)
}
