package rowtext

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/textin"
)

var errTooLarge = fmt.Errorf("larger than the limit of %d MiB; split it into several files", MaxFileBytes>>20)

func hasExtension(path string, extensions ...string) bool {
	return slices.Contains(extensions, strings.ToLower(filepath.Ext(path)))
}

// IsJSON reports whether a file is named as JSON or JSON lines.
func IsJSON(path string) bool { return hasExtension(path, ".json", ".jsonl", ".ndjson") }

func isNamedAsRows(path string) bool { return IsJSON(path) || hasExtension(path, ".yaml", ".yml") }

// holdsNoRows reports whether a name in a folder is known to be something other than rows.
func holdsNoRows(name string) bool {
	return hasExtension(name, ".md", ".proto") || slices.Contains([]string{
		".git", ".gitignore", ".gitattributes", ".gitkeep", ".keep", ".editorconfig", ".DS_Store", "Thumbs.db", "desktop.ini",
		"README", "README.txt", "LICENSE", "CODEOWNERS", "OWNERS",
	}, name)
}

// ReadPath reads a file, or the YAML and JSON files in and below a folder. It follows links, and reads no file twice.
// What it can't read is a mistake, and what it leaves out is in Skipped.
func (r *Reader) ReadPath(path string) {
	skipped, files := len(r.Skipped), r.files
	r.walk(path, true)
	if r.files == files && len(r.Skipped) == skipped {
		r.Empty = append(r.Empty, path)
	}
}

// Covers reports whether ReadPath has read a file or a folder.
func (r *Reader) Covers(path string) bool { return r.visited[r.source().identify(path)] }

// source returns where ReadPath reads.
func (r *Reader) source() source {
	if r.FS == nil {
		return system{}
	}
	if r.ofFS == nil {
		r.ofFS = &fileSystem{fs: r.FS, onDisk: map[fileStamp][]namedFile{}}
	}
	return r.ofFS
}

// walk reads a path. One that the user named may have any name, and may be a pipe.
func (r *Reader) walk(path string, named bool) {
	info, err := r.source().stat(path)
	if err != nil {
		r.unreadable(path, err)
		return
	}
	isRows := info.Mode().IsRegular() && isNamedAsRows(path)
	if !named && !info.IsDir() && !isRows {
		r.Skipped = append(r.Skipped, path)
		return
	}
	target := r.source().identify(path)
	if r.visited[target] {
		r.files++
		return
	}
	if r.visited == nil {
		r.visited = map[string]bool{}
	}
	r.visited[target] = true
	switch {
	case info.IsDir():
		r.readFolder(path)
	case info.Size() > MaxFileBytes:
		r.unreadable(path, errTooLarge)
	default:
		r.readFile(path)
	}
}

func (r *Reader) readFolder(path string) {
	entries, err := r.source().readDir(path)
	if err != nil {
		r.unreadable(path, err)
	}
	// Kubernetes mounts a ConfigMap as links into the folder ..data.
	isVolume := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "..data" })
	linked := len(entries)
	if isVolume && isBeingUpdated(entries) {
		entries = append(entries, r.unlinked(path, entries)...)
	}
	for i, e := range entries {
		inner := r.source().join(path, e.Name())
		if i >= linked {
			inner = r.source().join(r.source().join(path, "..data"), e.Name())
		}
		switch {
		case e.Name() == ".git":
		case holdsNoRows(e.Name()) && r.isFile(inner):
		case strings.HasPrefix(e.Name(), ".") && !strings.HasPrefix(e.Name(), ".."):
			r.Skipped = append(r.Skipped, inner)
		case isVolume && strings.HasPrefix(e.Name(), ".."): // the other entries are links into these
		default:
			r.walk(inner, false)
		}
	}
	if len(entries) == 0 { // such as a submodule that is not checked out
		r.files++
		r.Empty = append(r.Empty, path)
	}
}

// isBeingUpdated reports whether a volume has the folders of two versions. Kubernetes removes the older one last.
// At other times an entry without a link was removed on purpose, from a copy of the volume.
func isBeingUpdated(volume []fs.DirEntry) bool {
	versions := 0
	for _, e := range volume {
		if e.IsDir() && strings.HasPrefix(e.Name(), "..") && e.Name() != "..data" {
			versions++
		}
	}
	return versions > 1
}

// unlinked returns the entries of a volume's ..data that have no link yet. Kubernetes moves ..data first.
func (r *Reader) unlinked(volume string, links []fs.DirEntry) []fs.DirEntry {
	all, _ := r.source().readDir(r.source().join(volume, "..data")) // the links then report the error
	isLinked := map[string]bool{}
	for _, link := range links {
		isLinked[link.Name()] = true
	}
	return slices.DeleteFunc(all, func(e fs.DirEntry) bool { return isLinked[e.Name()] })
}

// isFile follows links, which are all that a folder from a ConfigMap has.
func (r *Reader) isFile(path string) bool {
	info, err := r.source().stat(path)
	return err == nil && info.Mode().IsRegular()
}

func (r *Reader) readFile(path string) {
	f, err := r.source().open(path)
	if err != nil {
		r.unreadable(path, err)
		return
	}
	defer func() { _ = f.Close() }() // it was only read
	r.Read(path, f)
}

// Read reads one input. Its content decides the format.
func (r *Reader) Read(name string, in io.Reader) {
	r.file, r.inUndoFile, r.hasMapping, r.hasFlaw = name, false, false, false
	r.hasEntries = false
	defer r.nameFormats(len(r.mistakes.List))
	r.files++
	text, err := readText(in)
	if bad, ok := errors.AsType[*textin.EncodingError](err); ok {
		r.fail(int32(bad.Line), "%s", bad.Reason)
		return
	} else if err != nil {
		r.unreadable(name, err)
		return
	}
	before := r.rows
	if !r.readJSON(text) {
		r.readYAML(text, cmp.Or(r.pieceBytes, pieceBytes))
	}
	r.flush()
	if r.rows == before {
		r.Empty = append(r.Empty, name)
	}
}

// nameFormats adds the formats to the input's first mistake, which has that index, if the input seems to have another one.
func (r *Reader) nameFormats(first int) {
	switch {
	case first == len(r.mistakes.List):
	case hasExtension(r.file, ".csv", ".tsv", ".toml", ".xml", ".ini"), !r.hasMapping && !(r.hasFlaw && isNamedAsRows(r.file)):
		r.mistakes.List[first].Reason += "; fold reads only YAML, JSON and JSON lines"
	}
}

func (r *Reader) unreadable(path string, err error) {
	if inner, ok := errors.AsType[*fs.PathError](err); ok {
		err = inner.Err
	}
	r.Add(Mistake{File: path, Reason: err.Error()})
}

// readText returns an input without its byte order mark, and with LF as its line end.
func readText(in io.Reader) (string, error) {
	limited := &io.LimitedReader{R: in, N: MaxFileBytes + 1}
	var b strings.Builder
	if file, isFile := in.(fs.File); isFile {
		if info, err := file.Stat(); err == nil {
			b.Grow(int(min(max(info.Size(), 0), MaxFileBytes)))
		}
	}
	_, err := io.Copy(&b, textin.NewReader(limited))
	text := b.String()
	switch {
	case limited.N == 0:
		return "", errTooLarge
	case err != nil:
		return "", err
	case strings.Contains(text, "\r"):
		b.Reset()
		b.Grow(len(text))
		_, err = io.Copy(&b, textin.WithLF(strings.NewReader(text)))
	}
	// Files that were joined have further marks.
	return strings.ReplaceAll(strings.TrimPrefix(b.String(), textin.BOM), "\n"+textin.BOM, "\n"), err
}
