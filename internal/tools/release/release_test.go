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
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestPack(t *testing.T) {
	testkit.Long(t)
	read := func(file string) []byte {
		b, err := os.ReadFile(file)
		testkit.Must(t, err)
		return b
	}
	dir := t.TempDir()
	binary, sums := filepath.Join(dir, "small"), filepath.Join(dir, "sums")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", binary, "./testdata/small").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	files, err := pack(filepath.Join(dir, "x"), binary, "../../../LICENSE", "v1.2.3+a", []byte("theirs"))
	testkit.Must(t, err)
	testkit.Must(t, writeSums(sums, files))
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
	testkit.Must(t, err)
	r := tar.NewReader(z)
	others := filepath.Join(dir, "THIRD_PARTY_LICENSES")
	testkit.Must(t, os.WriteFile(others, []byte("theirs"), 0o600))
	for _, file := range []string{"../../../LICENSE", others, binary} {
		h, err := r.Next()
		testkit.Must(t, err)
		b, err := io.ReadAll(r)
		testkit.Must(t, err)
		if h.Name != filepath.Base(file) || !bytes.Equal(b, read(file)) || (h.Mode == 0o755) != (file == binary) || h.ModTime.Unix() != 0 {
			t.Errorf("%s is archived as %+v", file, h)
		}
	}
}

func TestLicensesOfTheCommands(t *testing.T) {
	testkit.Long(t)
	for name, want := range map[string][]string{
		"fold": {`Go standard library: LICENSE`, `github.com/aws/aws-sdk-go-v2 v\S+: NOTICE.txt`, `github.com/cockroachdb/pebble/v2 v\S+: LICENSE`},
		"nova": {`github.com/nats-io/nats-server/v2 v\S+: LICENSE\s+Apache License`, `github.com/klauspost/compress v\S+: s2/LICENSE`},
	} {
		text, err := licenses("../../../cmd/"+name, "linux", "amd64")
		if err != nil {
			t.Fatal(err)
		}
		for _, heading := range want {
			if !regexp.MustCompile(`(?m)^==== ` + heading).Match(text) {
				t.Errorf("%s lacks %s", name, heading)
			}
		}
		if bytes.Contains(text, []byte("==== pgregory.net/rapid")) {
			t.Errorf("%s lists a module that only tests use", name)
		}
	}
	if _, err := appendLicenses(nil, module{Path: "m"}, []string{t.TempDir()}); err == nil {
		t.Error("a module without a license is accepted")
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
	testkit.Long(t)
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
