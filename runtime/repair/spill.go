package repair

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/kv"

	"google.golang.org/protobuf/encoding/protowire"
)

// spillBytes is the write buffer size of a spill or a runWriter.
const spillBytes = 64 << 10

// errScratch means that a scratch file is corrupt.
var errScratch = errors.New("scratch file corrupt")

// scratchError is a failure to create or write a scratch file.
type scratchError struct{ error }

func (e scratchError) Unwrap() error { return e.error }

// Hint returns advice for the operator.
func (scratchError) Hint() string {
	return "set Options.Repair.Scratch (--scratch of the fold command) to a writable folder with room for the bucket's keys"
}

var scratchSums = crc32.MakeTable(crc32.Castagnoli)

// scratchDir is a folder for temporary files.
type scratchDir struct {
	path string // "" to keep the files in memory
	// room is capability.Store.Room if the folder is the store's or directly in it, and otherwise nil.
	room func(size uint64) error
}

func (p *Repairer) scratch() scratchDir {
	has := capabilitiesOf(p.fold)
	if has.InMemory {
		return scratchDir{}
	}
	if !sameFolder(has.Scratch, p.o.Scratch) && !sameFolder(has.Scratch, filepath.Dir(p.o.Scratch)) {
		return scratchDir{path: p.o.Scratch}
	}
	return scratchDir{path: p.o.Scratch, room: has.Room}
}

func sameFolder(a, b string) bool {
	first, errFirst := os.Stat(a)
	second, errSecond := os.Stat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}

// roomEvery is how many bytes of a scratch file are written between two checks of the store's room.
const roomEvery = 4 << 20

// scratchFile is an append-only temporary file with random reads. It is unlinked at once if the system allows it, so
// that a crash does not leave it behind.
type scratchFile struct {
	f     *os.File // nil if the content is in held
	held  []byte
	size  int64
	named bool
	room  func(size uint64) error
}

func newScratchFile(dir scratchDir) (*scratchFile, error) {
	if dir.path == "" {
		return new(scratchFile), nil
	}
	if err := fileowner.MkdirAll(dir.path); err != nil {
		return nil, scratchError{fmt.Errorf("scratch folder: %w", err)}
	}
	f, err := os.CreateTemp(dir.path, layout.ScratchPattern)
	if err != nil {
		return nil, scratchError{fmt.Errorf("scratch file: %w", err)}
	}
	return &scratchFile{f: f, named: os.Remove(f.Name()) != nil, room: dir.room}, nil
}

// write fails before the store runs out of room. A repair whose commit waited for room would never free its files.
func (s *scratchFile) write(p []byte) error {
	if s.f == nil {
		s.held, s.size = append(s.held, p...), s.size+int64(len(p))
		return nil
	}
	if s.room != nil && (s.size+int64(len(p)))/roomEvery > s.size/roomEvery {
		if err := s.room(4 * roomEvery); err != nil { // for other scratch files and a commit too
			return scratchError{fmt.Errorf("scratch file: %v", err)} // not wrapped: the store has not failed
		}
	}
	n, err := s.f.Write(p)
	s.size += int64(n)
	if err != nil {
		return scratchError{fmt.Errorf("scratch file: %w", err)}
	}
	return nil
}

// ReadAt implements io.ReaderAt.
func (s *scratchFile) ReadAt(p []byte, offset int64) (int, error) {
	if s.f == nil {
		return bytes.NewReader(s.held).ReadAt(p, offset)
	}
	return s.f.ReadAt(p, offset)
}

func (s *scratchFile) close() error {
	if s == nil || s.f == nil {
		return nil
	}
	err := s.f.Close()
	if s.named {
		err = errors.Join(err, os.Remove(s.f.Name()))
	}
	return err
}

// scratchHead is the fixed part of a record: flags, the version's length, a time.
const scratchHead = 2 + 8

// appendScratch appends one record: its length, the fixed part, the version's bytes, the key, and a checksum of all but
// the length.
func appendScratch(dst, key []byte, v kv.Version, nano int64, flags byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(scratchHead+v.Len()+len(key)))
	n := len(dst)
	dst = binary.LittleEndian.AppendUint64(append(dst, flags, byte(v.Len())), uint64(nano))
	dst = append(v.AppendBytes(dst), key...)
	return binary.LittleEndian.AppendUint32(dst, crc32.Checksum(dst[n:], scratchSums))
}

// scratchReader reads records in the order in which they were written. key is valid until the next call.
type scratchReader struct {
	r    *bufio.Reader
	left uint64
	body []byte

	key     []byte
	version kv.Version
	nano    int64
	flags   byte
	err     error
}

func newScratchReader(at io.ReaderAt, from, to int64, buffer int) *scratchReader {
	return &scratchReader{r: bufio.NewReaderSize(io.NewSectionReader(at, from, to-from), buffer), left: uint64(to - from)}
}

// next advances to the next record, and returns false at the end or on an error.
func (r *scratchReader) next() bool {
	if r.err != nil || r.left == 0 {
		return false
	}
	if err := r.read(); err != nil {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = fmt.Errorf("%w: truncated", errScratch)
		}
		r.err = fmt.Errorf("read back: %w", err)
		return false
	}
	return true
}

func (r *scratchReader) read() error {
	size, err := binary.ReadUvarint(r.r)
	if err != nil {
		return err
	}
	all := uint64(protowire.SizeVarint(size)) + size + 4
	if size < scratchHead || size > r.left || all > r.left {
		return fmt.Errorf("%w: record of %d bytes, %d are left", errScratch, size, r.left)
	}
	r.left -= all
	if n := int(size) + 4; cap(r.body) < n {
		r.body = make([]byte, 2*n)
	}
	b := r.body[:size+4]
	if _, err := io.ReadFull(r.r, b); err != nil {
		return err
	}
	if sum := binary.LittleEndian.Uint32(b[size:]); sum != crc32.Checksum(b[:size], scratchSums) {
		return fmt.Errorf("%w: checksum", errScratch)
	}
	b = b[:size]
	n := scratchHead + int(b[1])
	if n > len(b) {
		return fmt.Errorf("%w: version of %d bytes", errScratch, n)
	}
	if r.version, err = kv.ParseVersion(b[scratchHead:n]); err != nil {
		return fmt.Errorf("%w: %w", errScratch, err)
	}
	r.nano = int64(binary.LittleEndian.Uint64(b[2:]))
	r.flags, r.key = b[0], b[n:]
	return nil
}

// spill is a sequence of keys with versions and flags, written once and read in order any number of times. It moves to
// a scratch file when it exceeds spillBytes. It must be closed.
type spill struct {
	dir    scratchDir
	held   []byte
	file   *scratchFile
	n      uint64
	sealed bool
}

func newSpill(dir scratchDir) *spill { return &spill{dir: dir} }

// add appends a copy of key. It fails after the first read.
func (s *spill) add(key []byte, v kv.Version, flags byte) error {
	if s.sealed {
		return errors.New("spill: add after read")
	}
	s.held = appendScratch(s.held, key, v, 0, flags)
	s.n++
	if len(s.held) < spillBytes {
		return nil
	}
	return s.flush()
}

func (s *spill) flush() error {
	if s.file == nil {
		f, err := newScratchFile(s.dir)
		if err != nil {
			return err
		}
		s.file = f
	}
	err := s.file.write(s.held)
	s.held = s.held[:0]
	return err
}

// len returns the number of keys added.
func (s *spill) len() uint64 { return s.n }

// read returns an independent reader at the first key, valid until the spill is closed.
func (s *spill) read() (*scratchReader, error) {
	if !s.sealed && s.file != nil && len(s.held) > 0 {
		if err := s.flush(); err != nil {
			return nil, err
		}
	}
	s.sealed = true
	if s.file == nil {
		return newScratchReader(bytes.NewReader(s.held), 0, int64(len(s.held)), 512), nil
	}
	return newScratchReader(s.file, 0, s.file.size, spillBytes), nil
}

// close removes the file. It may be called more than once.
func (s *spill) close() error {
	if s == nil {
		return nil
	}
	f := s.file
	s.file, s.held, s.sealed = nil, nil, true
	return f.close()
}
