package artifact

import (
	"cmp"
	"math"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
)

// maxBytes limits the total file size, so that the packed size cannot overflow an int64.
const maxBytes = math.MaxInt64 - 1<<40

// validate sorts the files and checks the constraints that span members.
func (m *Manifest) validate() error {
	if m.Schema < 1 {
		return invalid(ManifestName, "schema %d; schemas begin at 1", m.Schema)
	}
	if m.Backend == "" {
		return invalid(ManifestName, "no backend")
	}
	slices.SortFunc(m.Files, func(a, b File) int { return cmp.Compare(a.Path, b.Path) })
	for _, f := range m.Files {
		if reason := badPath(f.Path); reason != "" {
			return invalid(ManifestName, "file %.200q: %s", f.Path, reason)
		}
	}
	sum, folders, seen := int64(0), m.folders(), make(map[string]bool, len(m.Files))
	for i, f := range m.Files {
		switch {
		case i > 0 && m.Files[i-1].Path == f.Path:
			return invalid(ManifestName, "file %q appears twice", f.Path)
		case seen[strings.ToLower(f.Path)]: // one file on some file systems
			return invalid(ManifestName, "file %q differs from another only in case", f.Path)
		case folders[f.Path]:
			return invalid(ManifestName, "file %q is also a directory", f.Path)
		case f.Size < 0:
			return invalid(ManifestName, "file %q has %d bytes", f.Path, f.Size)
		case f.Size > maxBytes-sum:
			return invalid(ManifestName, "the total file size overflows")
		}
		sum += f.Size
		seen[strings.ToLower(f.Path)] = true
	}
	if len(m.Files) == 0 {
		return invalid(ManifestName, "no files")
	}
	return nil
}

// badPath returns the reason why p is invalid, or "".
func badPath(p string) string {
	switch {
	case len(p) > maxPath:
		return "the path is too long"
	case !strings.HasPrefix(p, DataName+"/"), p != path.Clean(p), !filepath.IsLocal(filepath.FromSlash(p)):
		return "the path is not a clean path below " + DataName
	case strings.ContainsFunc(p, func(r rune) bool {
		return r == '\\' || r == ':' || r == unicode.ReplacementChar || !unicode.IsPrint(r)
	}):
		return "the path has a character that is not allowed"
	}
	return ""
}

// folders returns the set of directories that contain the files.
func (m *Manifest) folders() map[string]bool {
	all := map[string]bool{DataName: true}
	for _, f := range m.Files {
		for d := path.Dir(f.Path); d != "." && d != "/" && !all[d]; d = path.Dir(d) {
			all[d] = true
		}
	}
	return all
}
