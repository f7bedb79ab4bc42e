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
func (in *importer) unpackAnyTar(ctx context.Context, r io.Reader, into *os.Root) error {
	limit := in.m.PackedSize() + tarSlack + int64(len(in.m.Files))*tarSlackPerFile
	limited := &io.LimitedReader{R: r, N: limit + 1}
	err := in.takeEntries(ctx, tar.NewReader(limited), into)
	if err == nil {
		_, err = io.Copy(io.Discard, limited) // padding
	}
	if limited.N == 0 {
		return invalid("the stream", "longer than the %d bytes that the manifest allows", limit)
	}
	return err
}

func (in *importer) takeEntries(ctx context.Context, entries *tar.Reader, into *os.Root) error {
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
			return invalid(slices.Min(slices.Collect(maps.Keys(missing))), "file is missing")
		case errors.Is(err, tar.ErrHeader), errors.Is(err, tar.ErrFieldTooLong), errors.Is(err, tar.ErrInsecurePath):
			return invalidFor(err, "the stream", "not a valid tar")
		case err != nil:
			return markTruncated(err, "the stream")
		case h.Typeflag == tar.TypeDir:
			continue
		}
		f, ok := missing[strings.TrimPrefix(h.Name, "./")]
		if !ok {
			return invalid("the stream", "%.200q is repeated or not in the manifest", h.Name)
		}
		delete(missing, f.Path)
		if err := in.takeEntry(ctx, into, f, h, entries); err != nil {
			return err
		}
	}
}

func (in *importer) takeEntry(ctx context.Context, into *os.Root, f File, h *tar.Header, content io.Reader) error {
	write := func(w io.Writer) error {
		sum, err := copyHashed(ctx, w, content, f.Size)
		return checkCopied(f, sum, err)
	}
	switch {
	case h.Typeflag != tar.TypeReg && h.Typeflag != tar.TypeGNUSparse:
		return invalid(f.Path, "not a regular file: entry type %q", h.Typeflag)
	case h.Size != f.Size:
		return invalid(f.Path, "size is %d bytes, the manifest says %d", h.Size, f.Size)
	case f.Path == ManifestName:
		return write(io.Discard)
	}
	return in.take(into, f, write)
}
