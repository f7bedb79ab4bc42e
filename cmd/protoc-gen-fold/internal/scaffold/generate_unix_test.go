//go:build unix

package scaffold

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGeneratePrefersAnInstalledBuf(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for _, c := range []struct{ install, exit, want string }{
		{"go", "0", "go run " + Buf + " generate --debug\n"},
		{"buf", "0", "buf generate --debug\n"},
		{"buf", "1", "buf generate --debug\n"},
	} {
		script := "#!/bin/sh\necho " + c.install + " \"$@\"\nexit " + c.exit + "\n"
		if err := os.WriteFile(filepath.Join(dir, c.install), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		err := Generate(t.Context(), []string{"--debug"}, &out, io.Discard)
		if out.String() != c.want || (err == nil) != (c.exit == "0") {
			t.Errorf("%+v: ran %q: %v", c, &out, err)
		}
	}
}
