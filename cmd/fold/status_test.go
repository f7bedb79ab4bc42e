package main

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func TestEveryPathOfALogStoreReachesItsFold(t *testing.T) {
	w, dir, link := abc(t), t.TempDir(), filepath.Join(t.TempDir(), "link")
	s, err := logstore.Open(dir, logstore.Options{})
	testkit.Must(t, err)
	f := w.serveStore(t, s, runtime.Options{})
	file := filepath.Join(dir, logstore.ExportName)
	testkit.Must(t, os.Symlink(file, link))
	for _, path := range []string{dir, file, link} {
		holdsAll(t, w.expect(t, 0, "status", path), "is live")
		holdsAll(t, w.expect(t, 0, "put-back", path, "--dry-run"), "of the 3 rows")
		if got, want := repair.PermitPath(path), repair.PermitPath(f.Status().Store.Path); got != want {
			t.Errorf("the permit is written to %s, and read from %s", got, want)
		}
	}
}

func TestKeysOfNoTableAreShownWithoutAnAlert(t *testing.T) {
	t.Parallel()
	w := abc(t)
	_, before := w.serve(t, storeLog, t.TempDir(), runtime.Options{})
	if out := w.expect(t, cli.ExitOK, "status", before); strings.Contains(out, "no table") {
		t.Errorf("all keys have a table, but the status is:\n%s", out)
	}

	for _, key := range []string{"note", "route.a", "route.b"} {
		w.raw(t, key, "x")
	}
	node := joinedNode(t, w.js, "test", "edge1", nil)
	srv := httptest.NewServer(foldhttp.Handler(node.Fold))
	defer srv.Close()

	for _, target := range []string{node.Status().Store.Path, srv.URL} {
		out := strings.Join(strings.Fields(w.expect(t, cli.ExitOK, "status", target)), " ")
		holdsAll(t, out, "no table: 3 updates since the start: route (2), note (1)", "latest key: route.b",
			"pattern: Route has route.{tenant}.{domain}")
		lowDisks := strings.Count(out, "MiB free of") // the disk that the test runs on may be low
		if strings.Count(out, "problem:") != lowDisks {
			t.Errorf("want no problem, got %s", out)
		}
		holdsAll(t, w.expect(t, cli.ExitOK, "status", target, "--json"), `"route": 2`, `"last_unmatched": "route.b"`)
	}

	top := w.expect(t, cli.ExitOK, "top", "--bucket", "test")
	holdsAll(t, top, "0 not strictly ready", "updates of no table: edge1 (3)")

	top = w.expect(t, cli.ExitOK, "top", "--bucket", "test", "--json")
	holdsAll(t, top, `"unmatched":3`)
	var frame fleetFrame
	testkit.Must(t, json.Unmarshal([]byte(top), &frame))
	for _, problem := range frame.Nodes[0].Problems {
		if problem != "FoldDiskLow" {
			t.Errorf("the node tells its fleet of the problem %s, want none", problem)
		}
	}
}

func TestMistypedTargets(t *testing.T) {
	srv := httptest.NewServer(foldhttp.Handler())
	defer srv.Close()
	for _, scheme := range []string{"", "nats://", "HTTP://", " http://"} {
		r := run(t, nil, "status", scheme+"user:hunter2@"+srv.Listener.Addr().String())
		if r.code == 0 || strings.Contains(r.out+r.err, "hunter2") {
			t.Errorf("%q: code %d: %s%s", scheme, r.code, r.out, r.err)
		}
	}
	holdsAll(t, run(t, nil, "status", t.TempDir(), "--timeout=1m").out, "status page")
}

func TestViewsOfAReplacedLog(t *testing.T) {
	w := abc(t)
	dir, _ := w.fold(t, storePebble)
	w.replace(t)
	f, _ := w.serve(t, storePebble, dir, runtime.Options{KeepRetrying: true})
	top, page := w.expect(t, 0, "top", dir), httptest.NewRecorder()
	if strings.Count(top, "log replaced") != 1 || !strings.Contains(top, " ? ") {
		t.Errorf("want the cause once, and an unknown lag:\n%s", top)
	}
	foldhttp.New(foldhttp.Options{NoSocket: true}, f).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
	if n := strings.Count(page.Body.String(), "repair refused"); n != 1 {
		t.Errorf("the page has the error %d times", n)
	}
}

func TestStatusOfANodeThatIsStarting(t *testing.T) {
	dir := t.TempDir()
	s := testkit.Value(pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1}))
	state := `{"work":"building the indexes of table Route","percent":40,"left_ns":90000000000}`
	testkit.Must(t, os.WriteFile(filepath.Join(dir, layout.ProgressFile), []byte(state), 0o600))
	r := run(t, nil, "status", dir)
	holdsAll(t, r.out, ": starting", "building the indexes of table Route: 40%, about 1m30s left")
	if r.code != 1 {
		t.Errorf("exit code %d, want 1", r.code)
	}
	testkit.Must(t, s.Close()) // as if it was killed
	holdsAll(t, run(t, nil, "status", dir).out, ": not running")
}

func TestStatusSaysWhatReadyMeans(t *testing.T) {
	for _, c := range []struct {
		state runtime.State
		ready bool
		want  string
	}{
		{runtime.StateLive, true, "live and ready"},
		{runtime.StateLive, false, "live, but not ready"},
		{runtime.StateStopped, true, "stopped; it stays ready, with rows that may be stale"},
		{runtime.StateWaiting, false, "waiting to retry its watch, and is not ready"},
	} {
		if got := stateText(c.state, c.ready); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
