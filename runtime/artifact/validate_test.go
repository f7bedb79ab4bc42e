package artifact

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
)

// TestManifestsOfOtherFileSystems covers names that collide on other file systems, names that a terminal can't show, and sizes
// that overflow the stream's length.
func TestManifestsOfOtherFileSystems(t *testing.T) {
	file := func(path string, size int64) string {
		return fmt.Sprintf(`{"path": %q, "size": %d, "blake3": %q}`, path, size, Hash{})
	}
	for _, c := range []struct {
		reason string
		files  []string
	}{
		{"", []string{file("data/a", 1), file("data/b", maxBytes-1)}},
		{"only in case", []string{file("data/A", 1), file("data/a", 1)}},
		{"only in case", []string{file("data/Z/x", 1), file("data/b", 1), file("data/z/X", 1)}},
		{"appears twice", []string{file("data/a", 1), file("data/a", 1)}},
		{"not allowed", []string{file("data/a\u202eb", 1)}},
		{"not allowed", []string{file("data/a\u200bb", 1)}},
		{"overflows", []string{file("data/a", math.MaxInt64)}},
		{"overflows", []string{file("data/a", maxBytes), file("data/b", 1)}},
	} {
		raw := `{"schema_version": 1, "backend": "x", "backend_version": "1", "cursor_hex": "", "created_at_unix": 0, "files": [` + strings.Join(c.files, ", ") + `]}`
		m, err := Parse([]byte(raw))
		if c.reason == "" {
			if err != nil || m.PackedSize() <= m.Size() {
				t.Errorf("%s: %d bytes packed, %v", c.files, m.PackedSize(), err)
			}
			continue
		}
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.reason) {
			t.Errorf("%s: %v", c.files, err)
		}
	}
}
