package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestPack(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	read := func(file string) []byte {
		b, err := os.ReadFile(file)
		check(err)
		return b
	}
	dir := t.TempDir()
	binary, sums := filepath.Join(dir, "small"), filepath.Join(dir, "sums")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", binary, "./testdata/small").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	files, err := pack(filepath.Join(dir, "x"), binary, "../../../LICENSE", "v1.2.3+a")
	check(err)
	check(writeSums(sums, files))
	archive, bom := read(files[0]), read(files[1])
	if want := fmt.Sprintf("%x  x.tar.gz\n%x  x.cdx.json\n", sha256.Sum256(archive), sha256.Sum256(bom)); string(read(sums)) != want {
		t.Errorf("the checksums are %s, want %s", read(sums), want)
	}
	for _, want := range []string{
		"pkg:golang/stdlib@1.", "pkg:golang/github.com/cespare/xxhash/v2@v2.", "/fold@v1.2.3%2Ba", fmt.Sprintf("%x", sha256.Sum256(read(binary))),
	} {
		if !bytes.Contains(bom, []byte(want)) {
			t.Errorf("the SBOM lacks %s:\n%s", want, bom)
		}
	}
	z, err := gzip.NewReader(bytes.NewReader(archive))
	check(err)
	r := tar.NewReader(z)
	for _, file := range []string{"../../../LICENSE", binary} {
		h, err := r.Next()
		check(err)
		b, err := io.ReadAll(r)
		check(err)
		if h.Name != filepath.Base(file) || !bytes.Equal(b, read(file)) || (h.Mode == 0o755) != (file == binary) || h.ModTime.Unix() != 0 {
			t.Errorf("%s is archived as %+v", file, h)
		}
	}
}

func TestInvalidArguments(t *testing.T) {
	for version, platform := range map[string]string{"": "linux/amd64", "v1 beta": "linux/amd64", "release/v1": "linux/amd64", "v1": "linux"} {
		if err := release(t.TempDir(), version, []string{platform}); err == nil || !strings.HasPrefix(err.Error(), "invalid ") {
			t.Errorf("%q for %q: %v", version, platform, err)
		}
	}
}

// TestTagsStillWork notices an SDK that renames a tag, or imports a large package in another way.
func TestTagsStillWork(t *testing.T) {
	deps, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-tags", tags, "../../../cmd/fold").Output()
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]bool{
		"golang.org/x/net/trace": false, "github.com/envoyproxy/": false, "github.com/goccy/go-json": false,
		"objects/s3": true, "objects/gcs": true, "objects/azure": true,
	} {
		if got := bytes.Contains(deps, []byte(path)); got != want {
			t.Errorf("the released fold imports %s: %v, want %v", path, got, want)
		}
	}
}
