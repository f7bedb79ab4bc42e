package artifact

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// How much longer than Pack's stream another writer's may be, in all and for each file: room for folder entries, extended
// headers and padding.
const (
	tarSlack        = 1 << 20
	tarSlackPerFile = 8 * tarBlock
)

// unpackAnyTar reads a payload of slipstream, which packs the artifact's folder with a general tar library: entries come in
// any order, with folders, owners and times. Only the manifest's files are written, under the manifest's names.
func (in *intake) unpackAnyTar(ctx context.Context, r io.Reader, into *os.Root) error {
	limit := in.m.PackedSize() + tarSlack + int64(len(in.m.Files))*tarSlackPerFile
	limited := &io.LimitedReader{R: r, N: limit + 1}
	err := in.takeEntries(ctx, tar.NewReader(limited), into)
	if err == nil {
		_, err = io.Copy(io.Discard, limited) // padding
	}
	if limited.N == 0 {
		return invalid("the stream", "it is longer than the %d bytes that its manifest allows", limit)
	}
	return err
}

func (in *intake) takeEntries(ctx context.Context, entries *tar.Reader, into *os.Root) error {
	missing := map[string]File{ManifestName: {Path: ManifestName, Size: int64(len(in.m.raw)), Hash: in.m.Hash()}}
	for _, f := range in.m.Files {
		missing[f.Path] = f
	}
	for {
		h, err := entries.Next()
		switch {
		case err == io.EOF && len(missing) == 0:
			return nil
		case err == io.EOF:
			return invalid(slices.Min(slices.Collect(maps.Keys(missing))), "it is missing")
		case errors.Is(err, tar.ErrHeader), errors.Is(err, tar.ErrFieldTooLong), errors.Is(err, tar.ErrInsecurePath):
			return invalidFor(err, "the stream", "it is not a valid tar")
		case err != nil:
			return cut(err, "the stream")
		case h.Typeflag == tar.TypeDir:
			continue
		}
		f, ok := missing[strings.TrimPrefix(h.Name, "./")]
		if !ok {
			return invalid("the stream", "%.200q is not in its manifest, or is there twice", h.Name)
		}
		delete(missing, f.Path)
		if err := in.takeEntry(ctx, into, f, h, entries); err != nil {
			return err
		}
	}
}

func (in *intake) takeEntry(ctx context.Context, into *os.Root, f File, h *tar.Header, content io.Reader) error {
	write := func(w io.Writer) error {
		sum, err := pour(ctx, w, content, f.Size)
		return judged(f, sum, err)
	}
	switch {
	case h.Typeflag != tar.TypeReg && h.Typeflag != tar.TypeGNUSparse:
		return invalid(f.Path, "it is not a regular file, but an entry of type %q", h.Typeflag)
	case h.Size != f.Size:
		return invalid(f.Path, "it has %d bytes, its manifest says %d", h.Size, f.Size)
	case f.Path == ManifestName:
		return write(io.Discard)
	}
	return in.take(into, f, write)
}
