package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestCommandsFindTheStoreOfAnOverlap(t *testing.T) {
	dir := t.TempDir()
	store := filepath.Join(dir, "overlap-1")
	if err := os.Mkdir(store, 0o700); err != nil {
		t.Fatal(err)
	}
	takeStores := []string{
		"rows", "log", "revert", "put-back", "restore-bucket", "adopt-log", "confirm", "recover",
		"inspect", "verify", "export", "import", "convert", "diff", "repair",
	}
	for _, c := range new(program).root().Commands() {
		want := []string{dir, dir}
		if slices.Contains(takeStores, c.Name()) {
			want[0] = store
		}
		if c.Name() == "diff" {
			want[1] = store
		}
		if got := findStores(t.Context(), c.Use, []string{dir, dir}); !slices.Equal(got, want) {
			t.Errorf("fold %s gets %v, want %v", c.Use, got, want)
		}
	}
}
