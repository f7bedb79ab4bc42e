package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"testing/fstest"
)

// pack writes a binary's archive and SBOM, whose paths begin with base, and returns those paths. others are the licenses of
// what it links. All licenses are also written beside the binary, for the container image.
func pack(base, binary, license, version string, others []byte) ([]string, error) {
	name := filepath.Base(binary)
	program, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	terms, err := os.ReadFile(license)
	if err != nil {
		return nil, err
	}
	bom, err := sbom(name, version, program)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", binary, err)
	}
	// Files in memory have no owner or time, which would differ between builds.
	content := fstest.MapFS{name: {Data: program, Mode: 0o755}, "LICENSE": {Data: terms, Mode: 0o644}, "THIRD_PARTY_LICENSES": {Data: others, Mode: 0o644}}
	if err := os.WriteFile(binary+".licenses.txt", slices.Concat(terms, []byte("\n"), others), 0o644); err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	z := gzip.NewWriter(&archive)
	t := tar.NewWriter(z)
	if err := errors.Join(t.AddFS(content), t.Close(), z.Close()); err != nil {
		return nil, err
	}
	log.Printf("%s: %.1f MB, %.1f MB compressed", binary, float64(len(program))/1e6, float64(archive.Len())/1e6)
	files := []string{base + ".tar.gz", base + ".cdx.json"}
	return files, errors.Join(os.WriteFile(files[0], archive.Bytes(), 0o644), os.WriteFile(files[1], bom, 0o644))
}

// writeSums writes the files' checksums in the format of sha256sum.
func writeSums(path string, files []string) error {
	var sums []byte
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(b), filepath.Base(file))
	}
	return os.WriteFile(path, sums, 0o644)
}
