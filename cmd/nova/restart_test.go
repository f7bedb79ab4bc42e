package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

// A write error closes a stream in nats-server. The node recovers and loses no record, in files or in memory.
func TestServeOutlivesAWriteError(t *testing.T) {
	t.Parallel()
	const inMemory = "nova://demo/memory"
	w := serve(t)
	w.ok(t, "", "create", addr)
	w.ok(t, "", "create", inMemory, "--memory")
	w.ok(t, "before\n", "append", inMemory)
	blocks, err := filepath.Glob(filepath.Join(w.dir, "jetstream", "*", "streams", "*", "msgs", "*.blk"))
	if err != nil || len(blocks) != 1 {
		t.Fatal(blocks, err)
	}
	// Folders in place of the next block and of the probe make both writes fail, as a full disk does.
	obstacles := []string{filepath.Join(w.dir, "PROBE")}
	for _, name := range []string{"2.blk", "3.blk"} {
		if name != filepath.Base(blocks[0]) {
			obstacles = append(obstacles, filepath.Join(filepath.Dir(blocks[0]), name))
		}
	}
	for _, dir := range obstacles {
		if err := os.MkdirAll(filepath.Join(dir, "full"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	lines := strings.Repeat(strings.Repeat("x", 900_000)+"\n", 12)
	appending := start(t, w.env, strings.NewReader(lines), "append", addr, "--timeout", "1m")
	testkit.Eventually(t, "a write error", func() bool { return strings.Contains(w.served.err.String(), "critical write error") })
	for _, dir := range append(obstacles[1:], obstacles[0]) {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
	appending.wait(t)
	if appending.code != cli.ExitOK {
		t.Fatalf("append: %s\nserver: %s", &appending.err, &w.served.err)
	}
	if got := w.ok(t, "", "read", addr); got != lines {
		t.Errorf("read %d bytes, want %d", len(got), len(lines))
	}
	w.ok(t, "after\n", "append", inMemory)
	if got := w.ok(t, "", "read", inMemory); got != "before\nafter\n" {
		t.Errorf("the stream in memory has %q", got)
	}
}
