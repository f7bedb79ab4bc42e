package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime"
)

// hinted returns the arguments of the first command in backquotes.
func hinted(t *testing.T, text string) []string {
	t.Helper()
	_, rest, found := strings.Cut(text, "`fold ")
	if !found {
		t.Fatalf("no command in\n%s", text)
	}
	command, _, _ := strings.Cut(rest, "`")
	return strings.Fields(command)
}

func TestHintsForARecreatedBucketKeepTheRows(t *testing.T) {
	t.Parallel()
	w := abc(t)
	path, _ := w.fold(t, storePebble)
	for name, hint := range map[string]func() string{
		"dry run": func() string { return w.expect(t, 0, "adopt-log", path, "--dry-run") },
		"refusal": func() string { return w.expect(t, 1, "adopt-log", path, "--yes") },
		"fleet":   func() string { return w.expect(t, 1, "adopt-log", path, "--yes", "--fleet") },
		"node": func() string {
			f, _ := w.serve(t, storePebble, path, runtime.Options{})
			defer f.Close()
			first, withoutJoin, _ := strings.Cut(runtime.Hint(f.Err()), "fold.Join")
			if args := hinted(t, first); args[0] != "recover" {
				t.Errorf("the node's first hint is %q, want recover", args)
			}
			return withoutJoin
		},
	} {
		w.replace(t)
		w.put(t, "later")
		args := hinted(t, hint())
		if args[0] != "restore-bucket" {
			t.Errorf("%s: the hint is %q", name, args)
		}
		w.expect(t, 0, append(args, "--yes")...)
		holdsAll(t, w.expect(t, 0, "adopt-log", path, "--dry-run"), "removing 0 of its 3")
	}
}

func TestHintForAnExpiredCursorOnlyAddsRows(t *testing.T) {
	t.Parallel()
	w := abc(t)
	path, _ := w.fold(t, storeLog)
	w.moveOn(t)
	out := w.expect(t, 0, "adopt-log", path, "--dry-run", "--server", "nats://user:geheim@"+w.srv.Addr(), "--inbox-prefix", "$mine")
	holdsAll(t, out, "`fold put-back "+path+" --server nats://"+w.srv.Addr()+" --inbox-prefix '$mine'`")
}

func TestHintRepeatsTheAPIPrefix(t *testing.T) {
	t.Parallel()
	w := abc(t)
	path, _ := w.fold(t, storeLog)
	w.moveOn(t)
	out := w.expect(t, 0, "adopt-log", path, "--dry-run", "--server", w.srv.URL(), "--js-api-prefix", "$JS.API")
	holdsAll(t, out, "`fold put-back "+path+" --server "+w.srv.URL()+" --js-api-prefix '$JS.API'`")
}
