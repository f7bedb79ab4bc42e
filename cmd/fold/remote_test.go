package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
)

func TestFoldersThatAreNotURLs(t *testing.T) {
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for at, want := range map[string]string{
		"file://osd/a":        "write file://" + filepath.Join(here, "osd/a") + "\n",
		"file://./osd":        "would be a host",
		"/my backup":          "write file:///my%20backup\n",
		`C:\backup\folds`:     `C:\backup\folds is a path`,
		`file://C:\backup`:    "Windows paths are not supported",
		`s3://backup\folds`:   "backslash",
		"user:geheim@host/a":  `"user:***" is not an object store URL`,
		"file://a?sig=geheim": "would be a host",
	} {
		if r := run(t, nil, "artifacts", at, "--key", "routes"); r.code != cli.ExitUsage || !strings.Contains(r.err, want) || strings.Contains(r.err, "geheim") {
			t.Errorf("%s: code %d, %s", at, r.code, r.err)
		}
	}
	if r := run(t, nil, "artifacts", "FILE://"+t.TempDir(), "--key", "routes"); r.code == cli.ExitUsage {
		t.Errorf("an upper-case scheme: %s", r.err)
	}
}
