package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"

	"github.com/zeebo/blake3"

	"github.com/typedfold/fold/internal/sys/fileowner"
)

// Files are hashed through a pipeline of chunkCount buffers of chunkSize bytes.
const (
	chunkSize  = 256 << 10
	chunkCount = 4
)

// copyHashed copies size bytes from r to w and returns their hash, or io.ErrUnexpectedEOF if r is
// shorter. It hashes on a second goroutine, which exits before it returns.
func copyHashed(ctx context.Context, w io.Writer, r io.Reader, size int64) (Hash, error) {
	h := startHashing(size)
	err := h.copy(ctx, w, r, size)
	return h.end(), err
}

// hashing hashes pieces on its own goroutine.
type hashing struct {
	full, free chan []byte
	sum        chan Hash
}

// startHashing allocates only the buffers that size bytes need.
func startHashing(size int64) *hashing {
	h := &hashing{full: make(chan []byte, chunkCount), free: make(chan []byte, chunkCount), sum: make(chan Hash, 1)}
	for i := int64(0); i < chunkCount && i*chunkSize < size; i++ {
		h.free <- make([]byte, min(chunkSize, size))
	}
	go func() {
		hasher := blake3.New()
		for b := range h.full {
			_, _ = hasher.Write(b) // never fails
			h.free <- b
		}
		var sum Hash
		hasher.Sum(sum[:0])
		h.sum <- sum
	}()
	return h
}

func (h *hashing) copy(ctx context.Context, w io.Writer, r io.Reader, size int64) error {
	for size > 0 {
		if err := ctx.Err(); err != nil {
			return err
		}
		b := <-h.free
		b = b[:min(int64(cap(b)), size)]
		if _, err := io.ReadFull(r, b); errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		} else if err != nil {
			return err
		}
		size -= int64(len(b))
		h.full <- b
		if _, err := w.Write(b); err != nil {
			return err
		}
	}
	return nil
}

func (h *hashing) end() Hash {
	close(h.full)
	return <-h.sum
}

// atEnd fails unless r has no more bytes.
func atEnd(r io.Reader) error {
	var one [1]byte
	switch _, err := io.ReadFull(r, one[:]); {
	case err == nil:
		return errLonger
	case errors.Is(err, io.EOF):
		return nil
	default:
		return err
	}
}

var errLonger = errors.New("unexpected trailing data")

// openRegular opens a regular file below root. It does not block on a named pipe.
func openRegular(root *os.Root, name string) (*os.File, fs.FileInfo, error) {
	there, err := root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, invalidFor(err, name, "file is missing")
	}
	if err != nil {
		return nil, nil, err
	}
	if !there.Mode().IsRegular() {
		return nil, nil, invalid(name, "not a regular file: mode %v", there.Mode().Type())
	}
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	opened, err := f.Stat()
	if err == nil && (!opened.Mode().IsRegular() || !os.SameFile(there, opened)) {
		err = invalid(name, "file was replaced while being opened")
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, opened, nil
}

// copyVerified copies f from root to w, checking its size and hash.
func copyVerified(ctx context.Context, w io.Writer, root *os.Root, f File) error {
	file, info, err := openRegular(root, f.Path)
	if err != nil {
		return err
	}
	defer file.Close()
	if info.Size() != f.Size {
		return invalid(f.Path, "size is %d bytes, the manifest says %d", info.Size(), f.Size)
	}
	h, err := copyHashed(ctx, w, file, f.Size)
	if err == nil {
		err = atEnd(file)
	}
	return checkCopied(f, h, err)
}

// checkCopied checks the hash and error from copying f against its manifest entry.
func checkCopied(f File, h Hash, err error) error {
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, errLonger):
		return invalidFor(err, f.Path, "size differs from the %d bytes in the manifest", f.Size)
	case err != nil:
		return fmt.Errorf("%s: %w", f.Path, err)
	case h != f.Hash:
		return invalid(f.Path, "hash is %v, the manifest says %v", h, f.Hash)
	}
	return nil
}

// readManifest reads the manifest of the artifact in root.
func readManifest(root *os.Root) (Manifest, error) {
	f, info, err := openRegular(root, ManifestName)
	if err != nil {
		return Manifest{}, err
	}
	defer f.Close()
	if info.Size() > MaxManifest {
		return Manifest{}, invalidFor(ErrTooLarge, ManifestName, "%d bytes, the limit is %d", info.Size(), MaxManifest)
	}
	b, err := io.ReadAll(io.LimitReader(f, MaxManifest+1))
	if err != nil {
		return Manifest{}, err
	}
	return Parse(b)
}

// checkNames checks, without reading them, that root has exactly the manifest's files and that all
// are regular.
func checkNames(ctx context.Context, root *os.Root, m *Manifest) error {
	files := make(map[string]bool, len(m.Files)+1)
	files[ManifestName] = true
	for _, f := range m.Files {
		files[f.Path] = true
	}
	folders := m.folders()
	err := fs.WalkDir(root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case name == ".":
		case e.IsDir() && !folders[name], !e.IsDir() && !files[name]:
			return invalid(name, "not listed in the manifest")
		case !e.IsDir() && !e.Type().IsRegular():
			return invalid(name, "not a regular file: mode %v", e.Type())
		case !e.IsDir():
			delete(files, name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for name := range files {
		return invalid(name, "file is missing")
	}
	return nil
}

// openFolder opens an artifact's directory and reads its manifest. Links in it are not accepted.
func openFolder(dir string) (_ *os.Root, _ Manifest, err error) {
	defer func() { err = fileowner.ExplainArtifact(err, dir) }()
	switch i, err := os.Stat(dir); {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil, Manifest{}, invalidFor(err, dir, "does not exist")
	case err != nil:
		return nil, Manifest{}, err
	case !i.IsDir():
		return nil, Manifest{}, invalid(dir, "not a directory")
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, Manifest{}, err
	}
	m, err := readManifest(root)
	if err != nil {
		return nil, Manifest{}, errors.Join(err, root.Close())
	}
	return root, m, nil
}
