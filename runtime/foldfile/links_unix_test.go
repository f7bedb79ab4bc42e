//go:build unix

package foldfile_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/typedfold/fold/internal/testkit"
)

func link(target string) *fstest.MapFile {
	return &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte(target)}
}

func TestLinksAreFollowedAndNoFileIsReadTwice(t *testing.T) {
	inMemory := fstest.MapFS{
		"volume/..2030_01/a.yaml":     file("Tenant: [{id: a}]"),
		"volume/..2030_01/sub/b.yaml": file("Tenant: [{id: b}]"),
		"volume/..2029_12/a.yaml":     file("Tenant: [{id: old}]"),
		"volume/..data":               link("..2030_01"),
		"volume/a.yaml":               link("..data/a.yaml"),
		"volume/sub":                  link("..data/sub"),
		"current":                     link("volume"),

		"loop/a.yaml":     file("Tenant: [{id: a}]"),
		"loop/again.yaml": link("a.yaml"),
		"loop/here":       link("."),
		"loop/sub/up":     link(".."),
		"loop/sub/b.yaml": link("../../volume/sub/b.yaml"),

		"hidden/.v2/a.yaml": file("Tenant: [{id: a}]"),
		"hidden/live":       link(".v2"),

		"broken/a.yaml": file("Tenant: [{id: a}]"),
		"broken/b.yaml": link("missing.yaml"),
	}
	dir := t.TempDir()
	testkit.Must(t, os.CopyFS(dir, inMemory))

	for _, fsys := range []fs.FS{inMemory, os.DirFS(dir)} {
		for name, want := range map[string]string{"volume": "a b", "current": "a b", "loop": "a b", "hidden": "a"} {
			wantTenants(t, fsys, name, want)
		}
		wantMistake(t, fsys, "broken", "broken/b.yaml: ")
	}

	// Only a disk has links that leave the file system.
	loop := filepath.Join(dir, "loop")
	testkit.Must(t, os.Symlink(loop, filepath.Join(loop, "absolute")))
	wantTenants(t, os.DirFS(loop), ".", "a b")
	testkit.Must(t, os.Symlink("self.yaml", filepath.Join(loop, "self.yaml")))
	wantMistake(t, os.DirFS(loop), ".", "self.yaml: too many levels")
}

func TestAFileWithoutALinkCountsOnlyWhileItsVolumeIsUpdated(t *testing.T) {
	volume := fstest.MapFS{
		"..2030_01/a.yaml": file("Tenant: [{id: a}]"),
		"..2030_01/b.yaml": file("Tenant: [{id: b}]"),
		"..data":           link("..2030_01"),
		"a.yaml":           link("..data/a.yaml"),
	}
	wantTenants(t, volume, ".", "a") // a copy, from which somebody has removed b.yaml

	volume["..2029_12/a.yaml"] = file("Tenant: [{id: a}, {id: b}]")
	wantTenants(t, volume, ".", "a b")
}
