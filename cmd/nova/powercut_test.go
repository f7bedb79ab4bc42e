package main

import (
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

// cutPower restarts the server with what a power cut leaves of the stream "events" if none of its blocks was synced.
func (w *world) cutPower(t *testing.T, keepIndex bool) {
	t.Helper()
	w.served.end(t)
	blocks, err := filepath.Glob(filepath.Join(w.dir, "jetstream/*/streams/*=events/msgs/*.blk"))
	if err != nil || len(blocks) == 0 {
		t.Fatalf("found the blocks %q: %v", blocks, err)
	}
	for _, block := range blocks {
		testkit.Must(t, os.Truncate(block, 0))
	}
	if !keepIndex {
		testkit.Must(t, os.Remove(filepath.Join(filepath.Dir(blocks[0]), "index.db")))
	}
	w.begin(t)
}

func (w *world) mustBeReady(t *testing.T) {
	t.Helper()
	q, err := http.NewRequestWithContext(testkit.Context(t), http.MethodGet, w.env["NOVA_SERVER"]+"/readyz", nil)
	testkit.Must(t, err)
	q.Close = true
	a, err := new(http.Transport).RoundTrip(q)
	testkit.Must(t, err)
	testkit.Must(t, a.Body.Close())
	if a.StatusCode != http.StatusOK {
		t.Errorf("/readyz: %s", a.Status)
	}
}

// TestAStreamThatAPowerCutEmptied: each call fails with a remedy that works as typed, and the server stays ready.
func TestAStreamThatAPowerCutEmptied(t *testing.T) {
	testkit.Long(t)
	for name, c := range map[string]struct {
		settings []string
		old      bool // its first frame was trimmed, and an earlier sync has left an index
	}{
		"new": {},
		"old": {[]string{"--max-age", "90m", "--max-bytes", "50000000", "--max-records", "2"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const other = "nova://demo/other"
			w := serve(t)
			w.ok(t, "", "create", other)
			w.ok(t, "", append([]string{"create", addr}, c.settings...)...)
			w.ok(t, "", "fence", addr, "term-1")
			w.ok(t, "a\n", "append", addr, "--fencing-token", "term-1")
			if c.old {
				w.ok(t, "b\n", "append", addr, "--fencing-token", "term-1")
				w.ok(t, "", "trim", addr, "1")
			}
			before := w.object(t, "", "describe", addr)
			w.cutPower(t, c.old)

			var hint string
			for _, call := range [][]string{
				{"append"}, {"append", "--match-seq-num", "0"}, {"fence", "term-2"}, {"token"},
				{"read"}, {"tail", "-f"}, {"trim", "1"}, {"describe"},
			} {
				args := append([]string{call[0], addr, "--server", w.env["NOVA_SERVER"]}, call[1:]...)
				f := w.fails(t, cli.ExitFailed, "x\n", args...)
				holds(t, f.Error, "lost all its records", "power cut")
				holds(t, f.Hint, "`nova rm ", "`nova create ")
				hint = f.Hint
				w.mustBeReady(t)
			}
			w.ok(t, "x\n", "append", other)

			for _, command := range regexp.MustCompile("`nova [^`]+`").FindAllString(hint, -1) {
				runShell(t, strings.Trim(command, "`"))
			}
			w.ok(t, "c\n", "append", addr, "--match-seq-num", "0")
			if got := w.ok(t, "", "read", addr); got != "c\n" {
				t.Errorf("the new stream has %q", got)
			}
			after := w.object(t, "", "describe", addr)
			for _, setting := range []string{"replicas", "memory", "max_age", "max_bytes", "max_records"} {
				if !reflect.DeepEqual(before[setting], after[setting]) || c.old && after[setting] == nil {
					t.Errorf("%s was %v, and is %v", setting, before[setting], after[setting])
				}
			}
		})
	}
}
