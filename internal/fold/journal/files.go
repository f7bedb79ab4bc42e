package journal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

// Files holds the segments of a journal by number. list and read may be called concurrently with every method.
type Files interface {
	// list returns the numbers in ascending order.
	list() ([]uint64, error)
	read(n uint64) ([]byte, error)
	// head returns up to limit bytes from the start of a segment, and its size.
	head(n uint64, limit int64) (data []byte, size int64, err error)
	// replace creates or replaces a segment atomically.
	replace(n uint64, data []byte) error
	append(n uint64, data []byte) error
	// truncate shortens a segment. It needs no free space.
	truncate(n uint64, size int64) error
	remove(n uint64) error
	close() error
}

// Beside returns the files of the store at path. They are in memory if the path is not on disk.
func Beside(path string) Files {
	if _, err := os.Stat(path); err != nil {
		return &memory{segments: map[uint64][]byte{}}
	}
	return &folder{dir: store.SidePath(path, layout.JournalFolder)}
}

// Remove removes all segments.
func Remove(f Files) error {
	numbers, err := f.list()
	for _, n := range numbers {
		err = errors.Join(err, f.remove(n))
	}
	return err
}

// suffix names the format. A build reads no other.
const suffix = ".undo1"

type folder struct {
	dir  string
	file *os.File // segment open, for append
	open uint64
}

func (f *folder) path(n uint64) string {
	return filepath.Join(f.dir, fmt.Sprintf("%012d%s", n, suffix))
}

// temporary is the file that replace renames.
func (f *folder) temporary() string { return filepath.Join(f.dir, "new"+suffix) }

func (f *folder) list() (numbers []uint64, err error) {
	entries, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		name, ours := strings.CutSuffix(e.Name(), suffix)
		if n, err := strconv.ParseUint(name, 10, 64); ours && err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers, fileowner.Explain(err, f.dir)
}

func (f *folder) read(n uint64) ([]byte, error) {
	if info, err := os.Stat(f.path(n)); err == nil && info.Size() > maxSegment {
		return nil, fmt.Errorf("%s is damaged: it has %d bytes, and a segment at most %d", f.path(n), info.Size(), maxSegment)
	}
	data, err := os.ReadFile(f.path(n))
	return data, fileowner.Explain(err, f.dir)
}

func (f *folder) head(n uint64, limit int64) ([]byte, int64, error) {
	file, err := os.Open(f.path(n))
	if err != nil {
		return nil, 0, fileowner.Explain(err, f.dir)
	}
	defer func() { _ = file.Close() }() // nothing was written
	info, err := file.Stat()
	if err != nil {
		return nil, 0, err
	}
	data := make([]byte, min(info.Size(), limit))
	_, err = io.ReadFull(file, data)
	return data, info.Size(), err
}

func (f *folder) replace(n uint64, data []byte) error {
	err := errors.Join(f.close(), fileowner.MkdirAll(f.dir))
	if err == nil {
		err = fileowner.ReplaceFile(f.path(n), f.temporary(), data, disk.SyncNothing)
	}
	return fileowner.Explain(err, f.dir)
}

func (f *folder) append(n uint64, data []byte) (err error) {
	if f.file == nil || f.open != n {
		if err := f.close(); err != nil {
			return err
		}
		if f.file, err = os.OpenFile(f.path(n), os.O_WRONLY|os.O_APPEND, 0); err != nil {
			return fileowner.Explain(err, f.dir)
		}
		f.open = n
	}
	_, err = f.file.Write(data)
	return err
}

func (f *folder) truncate(n uint64, size int64) error { return os.Truncate(f.path(n), size) }

func (f *folder) remove(n uint64) error {
	_ = os.Remove(f.temporary()) // a crash may have left one
	return errors.Join(f.close(), os.Remove(f.path(n)))
}

func (f *folder) close() (err error) {
	if f.file != nil {
		err, f.file = f.file.Close(), nil
	}
	return err
}

// memory never changes bytes that read has returned.
type memory struct {
	mu       sync.Mutex
	segments map[uint64][]byte
}

func (m *memory) locked(f func()) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
	return nil
}

func (m *memory) list() (numbers []uint64, err error) {
	err = m.locked(func() { numbers = slices.Sorted(maps.Keys(m.segments)) })
	return numbers, err
}

func (m *memory) read(n uint64) (data []byte, err error) {
	err = m.locked(func() { data = slices.Clip(m.segments[n]) })
	return data, err
}

func (m *memory) head(n uint64, limit int64) ([]byte, int64, error) {
	data, err := m.read(n)
	size := int64(len(data))
	return data[:min(size, limit)], size, err
}

func (m *memory) replace(n uint64, data []byte) error {
	return m.locked(func() { m.segments[n] = slices.Clone(data) })
}

func (m *memory) append(n uint64, data []byte) error {
	return m.locked(func() { m.segments[n] = append(m.segments[n], data...) })
}

func (m *memory) truncate(n uint64, size int64) error {
	return m.locked(func() { m.segments[n] = slices.Clip(m.segments[n][:size]) })
}

func (m *memory) remove(n uint64) error { return m.locked(func() { delete(m.segments, n) }) }
func (m *memory) close() error          { return nil }
