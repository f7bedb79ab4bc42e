package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/typedfold/fold/internal/sys/fileowner"
)

// A packed artifact is a deterministic tar stream: the manifest, then its files in order, as
// regular files without owner or time. The reader compares each header with the expected bytes, so
// no other tar feature is accepted. For schemas 1 and 2 see unpackAnyTar.
const (
	tarBlock   = 512
	tarTrailer = 2 * tarBlock
	// tarOctal is the first size that the header's octal digits can't hold.
	tarOctal = 1 << 33
)

// PackedSize returns the length of what Pack writes. A payload that slipstream packed has another length.
func (m *Manifest) PackedSize() int64 {
	n := int64(tarBlock + tarTrailer + len(m.raw) + tarPadding(int64(len(m.raw))))
	for _, f := range m.Files {
		n += tarBlock + f.Size + int64(tarPadding(f.Size))
	}
	return n
}

func tarPadding(size int64) int { return int((tarBlock - size%tarBlock) % tarBlock) }

// tarHeader returns the header of a regular file whose name has at most maxPath bytes.
func tarHeader(name string, size int64) []byte {
	b := make([]byte, tarBlock)
	copy(b, name)
	for _, f := range []struct {
		at   int
		text string
	}{
		{100, "0000600\x00"}, {108, "0000000\x00"}, {116, "0000000\x00"}, // mode, user, group
		{136, "00000000000\x00"},                   // time
		{148, "        "},                          // checksum, spaces while it is computed
		{156, "0"},                                 // a regular file
		{257, "ustar\x0000"},                       // format
		{329, "0000000\x00"}, {337, "0000000\x00"}, // device
	} {
		copy(b[f.at:], f.text)
	}
	if size < tarOctal {
		copy(b[124:], fmt.Sprintf("%011o\x00", size))
	} else {
		b[124] = 0x80 // the rest is the number in binary, as all common tars read it
		for i := range 8 {
			b[135-i] = byte(size >> (8 * i))
		}
	}
	sum := 0
	for _, c := range b {
		sum += int(c)
	}
	copy(b[148:], fmt.Sprintf("%06o\x00 ", sum))
	return b
}

// Pack writes the artifact in dir, whose manifest is m, to w as a tar stream. It hashes the files
// as it goes. On a mismatch it returns an error and leaves the stream incomplete.
func Pack(ctx context.Context, dir string, m Manifest, w io.Writer) error {
	if err := pack(ctx, dir, &m, w); err != nil {
		return fmt.Errorf("pack %s: %w", dir, err)
	}
	return nil
}

func pack(ctx context.Context, dir string, m *Manifest, w io.Writer) error {
	root, there, err := openFolder(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if !bytes.Equal(there.raw, m.raw) {
		return invalid(ManifestName, "differs from the manifest passed to Pack")
	}
	if err := checkNames(ctx, root, m); err != nil {
		return err
	}
	err = packFile(w, ManifestName, int64(len(m.raw)), func() error { _, err := w.Write(m.raw); return err })
	for _, f := range m.Files {
		if err == nil {
			err = packFile(w, f.Path, f.Size, func() error { return copyVerified(ctx, w, root, f) })
		}
	}
	if err == nil {
		_, err = w.Write(make([]byte, tarTrailer))
	}
	return err
}

func packFile(w io.Writer, name string, size int64, content func() error) error {
	if _, err := w.Write(tarHeader(name, size)); err != nil {
		return err
	}
	if err := content(); err != nil {
		return err
	}
	_, err := w.Write(make([]byte, tarPadding(size)))
	return err
}

// Unpack reads a packed artifact from r up to EOF and writes it to dir, with the checks and
// guarantees of Import. The stream is verified against m, so m must come from a trusted source.
func Unpack(ctx context.Context, r io.Reader, m Manifest, dir string, o Options) error {
	if err := (&importer{m: &m, o: &o, whole: true}).unpack(ctx, r, dir); err != nil {
		return fmt.Errorf("unpack to %s: %w", dir, fileowner.Explain(markDiskFull(err)))
	}
	return nil
}

// ImportPacked is like Import, but reads a packed artifact with the manifest m from r, without an
// intermediate copy on disk.
func ImportPacked(ctx context.Context, r io.Reader, m Manifest, dest string, o Options) error {
	if err := (&importer{m: &m, o: &o}).unpack(ctx, r, dest); err != nil {
		return fmt.Errorf("import to %s: %w", dest, fileowner.Explain(markDiskFull(err)))
	}
	return nil
}

func (in *importer) unpack(ctx context.Context, r io.Reader, dest string) error {
	return in.run(ctx, dest, func(into *os.Root) error {
		if in.m.Schema < 3 {
			return in.unpackAnyTar(ctx, r, into)
		}
		t := tarReader{r: r}
		if err := t.file(ctx, ManifestName, int64(len(in.m.raw)), func() error { return t.manifest(in.m) }); err != nil {
			return err
		}
		kept := keptFiles(in.o.Resume)
		for _, f := range in.m.Files {
			if file := kept.reuse(ctx, in.stage.new(), f); file != nil {
				if err := errors.Join(in.syncs.add(file), t.skip(f)); err != nil {
					return err
				}
				continue
			}
			err := t.file(ctx, f.Path, f.Size, func() error {
				return in.take(into, f, func(w io.Writer) error {
					h, err := copyHashed(ctx, w, t.r, f.Size)
					return checkCopied(f, h, err)
				})
			})
			if err != nil {
				return err
			}
			kept.keep(in.stage.new(), f)
		}
		if err := t.zeros(tarTrailer, "the stream's end"); err != nil {
			return err
		}
		if err := atEnd(t.r); errors.Is(err, errLonger) {
			return invalidFor(err, "the stream's end", "data follows the tar trailer")
		} else if err != nil {
			return err
		}
		return nil
	})
}

// tarReader reads a stream that must be the packed artifact of one manifest.
type tarReader struct{ r io.Reader }

// file checks a file's header, calls read for its content, and checks the padding.
func (t *tarReader) file(ctx context.Context, name string, size int64, read func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var has [tarBlock]byte
	if err := t.full(has[:], name); err != nil {
		return err
	}
	if want := tarHeader(name, size); !bytes.Equal(has[:], want) {
		return invalid(name, "the stream has %s in its place", tarEntry(has[:]))
	}
	if err := read(); err != nil {
		return err
	}
	return t.zeros(tarPadding(size), name)
}

func (t *tarReader) manifest(m *Manifest) error {
	b := make([]byte, len(m.raw))
	if err := t.full(b, ManifestName); err != nil {
		return err
	}
	if !bytes.Equal(b, m.raw) {
		return invalid(ManifestName, "the stream has another manifest")
	}
	return nil
}

func (t *tarReader) full(b []byte, name string) error {
	_, err := io.ReadFull(t.r, b)
	return markTruncated(err, name)
}

func (t *tarReader) zeros(n int, name string) error {
	b := make([]byte, n)
	if err := t.full(b, name); err != nil {
		return err
	}
	if len(bytes.Trim(b, "\x00")) > 0 {
		return invalid(name, "the stream has nonzero padding")
	}
	return nil
}

func markTruncated(err error, name string) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return invalidFor(io.ErrUnexpectedEOF, name, "the stream ends too early")
	}
	return err
}

// tarEntry describes a header for an error message.
func tarEntry(b []byte) string {
	field := func(from, to int) string { s, _, _ := strings.Cut(string(b[from:to]), "\x00"); return s }
	return fmt.Sprintf("an entry of type %s named %q, of size %q", strconv.QuoteToASCII(field(156, 157)), field(0, 100), field(124, 136))
}
