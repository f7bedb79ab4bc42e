package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/repair"
)

// abc returns a world with three routes.
func abc(t *testing.T) *world {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a", "b", "c")
	return w
}

// serve starts a fold with a socket, and returns once it has caught up or stopped.
func (w *world) serve(t *testing.T, kind, dir string, o runtime.Options) (f *runtime.Fold, path string) {
	t.Helper()
	s, err := kinds[kind](dir)
	testkit.Must(t, err)
	return w.serveStore(t, s, o), s.Info().Path
}

func (w *world) serveStore(t *testing.T, s runtime.Store, o runtime.Options) *runtime.Fold {
	t.Helper()
	o.Logger = slog.New(slog.DiscardHandler)
	b := runtime.NewBuilder(w.bucket, s, o)
	_, err := ft.RegisterRoute(b)
	testkit.Must(t, err)
	f, err := b.Start(testkit.Context(t))
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, f.Close()) })
	foldhttp.Handler(f)
	testkit.Eventually(t, "the fold catches up or stops", func() bool { return f.Status().Hydrated || f.Err() != nil })
	return f
}

// expect runs a command against the world's server, checks its exit code, and returns all that it printed.
func (w *world) expect(t *testing.T, code int, args ...string) string {
	t.Helper()
	r := run(t, map[string]string{"NATS_URL": w.srv.URL()}, append(args, "--timeout=1m")...)
	if r.code != code {
		t.Fatalf("%q: code %d, want %d\n%s%s", args, r.code, code, r.out, r.err)
	}
	return r.out + r.err
}

func (w *world) raw(t *testing.T, key, value string) kv.Version {
	v, err := w.bucket.Put(testkit.Context(t), key, []byte(value), kv.PutOptions{})
	testkit.Must(t, err)
	return v
}

func (w *world) remove(t *testing.T, keys ...string) {
	for _, key := range keys {
		_, err := w.bucket.Delete(testkit.Context(t), key, kv.DeleteOptions{})
		testkit.Must(t, err)
	}
}

func (w *world) entry(t *testing.T, key string) kv.Entry {
	e, err := w.bucket.Entry(testkit.Context(t), key)
	testkit.Must(t, err)
	return e
}

func (w *world) replace(t *testing.T) {
	testkit.Must(t, w.js.DeleteKeyValue(testkit.Context(t), "test"))
	w.create(t, natskv.BucketConfig{})
}

func TestVerbsOnLiveStoppedAndExported(t *testing.T) {
	t.Parallel()
	const why = "VALUE_DECODE: proto: cannot parse invalid wire-format data"
	for kind := range kinds {
		w, dir, export := abc(t), t.TempDir(), filepath.Join(t.TempDir(), "export")
		f, path := w.serve(t, kind, dir, runtime.Options{})
		w.raw(t, "note", "\x1b[2J\u009b\n")
		testkit.Must(t, f.WaitApplied(testkit.Context(t), w.raw(t, "route.t.b", "\xff")))
		w.expect(t, 0, "export", path, "--to", export)
		w.expect(t, 0, "verify", export)
		w.expect(t, 0, "diff", path, export)
		w.expect(t, 0, "convert", path, "--to", export+".log")
		holdsAll(t, w.expect(t, 0, "inspect", path), "4, 1 of them rejected")
		holdsAll(t, w.expect(t, 0, "repair", "--explain", "--dir", path), "would resume")
		holdsAll(t, w.expect(t, 0, "status", path, export), "test is live", "#foldrejected", ": artifact")
		holdsAll(t, w.expect(t, 0, "status", path), "route.t.b: "+why)
		testkit.Eventually(t, "the temporary files are removed", func() bool { left, _ := filepath.Glob(filepath.Join(dir, ".*")); return left == nil })

		schema := schemaFile(t, &foldtestv1.Route{})
		rows := func(at string) string {
			return w.expect(t, 0, "rows", at, "--schema", schema) + w.expect(t, 0, "rows", at, "--schema", schema, "--json")
		}
		live := rows(path)
		holdsAll(t, live, "note\t4\t\"\\x1b[2J\\u009b\\n\"\n", "route.t.b\t5\t\"\\xff\"\trejected\t"+why+"\n", `"value":"\u001b[2J\u009b\n"`,
			`"value_base64":"/w=="`, `"decode_error"`, `"message":{"tenant":"t","domain":"b","node_id":"n"}}}`)
		if got := w.expect(t, 0, "rows", path, "route.>", "--keys", "--limit=2"); got != "route.t.a\nroute.t.b\n" {
			t.Errorf("keys: %q", got)
		}
		testkit.Must(t, f.Close())
		if stopped, exported := rows(path), rows(export); stopped != live || exported != live {
			t.Errorf("live:\n%s\nstopped:\n%s\nexported:\n%s", live, stopped, exported)
		}
		holdsAll(t, w.expect(t, 1, "status", path), "not running", "1 key\n", "route.t.b: "+why)
	}
}

func TestPutBackSelects(t *testing.T) {
	t.Parallel()
	w := abc(t)
	_, err := w.bucket.Put(testkit.Context(t), "note", []byte("{}"), kv.PutOptions{ContentType: "application/json"})
	testkit.Must(t, err)
	w.raw(t, "route.t.bad", "\xff")
	_, export := w.fold(t, storePebble)
	w.remove(t, "route.t.a", "route.t.b", "route.t.bad", "note")
	w.raw(t, "route.t.c", "newer")
	before := w.state(t)
	holdsAll(t, w.expect(t, 0, "put-back", export, "--dry-run"), "Would write 3 of the 5")
	holdsAll(t, w.expect(t, 2, "put-back", export), "--yes")
	for _, bad := range []string{"", "route.*.a", "--deleted-since=yesterday", "--deleted-since=", "--fencing-token=x"} {
		w.expect(t, 2, "put-back", export, "-y", bad)
	}
	if w.state(t) != before {
		t.Error("the bucket was changed")
	}
	since := time.Unix(0, w.entry(t, "route.t.b").UnixNano).Format(time.RFC3339Nano)
	holdsAll(t, w.expect(t, 0, "put-back", export, "route.", "-y", "--deleted-since", since), "Wrote 1 of the 4", "route.t.b\n")
	w.expect(t, 0, "fence", "test", "one")
	holdsAll(t, w.expect(t, 2, "put-back", export, "-y"), "--fencing-token")
	holdsAll(t, w.expect(t, 0, "put-back", export, "-y", "--fencing-token=one"), "Wrote 2 of")
	holdsAll(t, w.expect(t, 0, "put-back", export), "Wrote 0 of")
	if w.entry(t, "note").ContentType != "application/json" || string(w.entry(t, "route.t.c").Value) != "newer" || w.entry(t, "route.t.bad").Op == kv.OpPut {
		t.Error("a content type was lost, a value was overwritten, or a rejected one was written")
	}
}

func TestAdoptLog(t *testing.T) {
	t.Parallel()
	for kind := range kinds {
		w, dir := abc(t), t.TempDir()
		f, path := w.serve(t, kind, dir, runtime.Options{})
		restart := func(o runtime.Options, want error, keys string) {
			t.Helper()
			testkit.Must(t, f.Close())
			f, _ = w.serve(t, kind, dir, o)
			if got := w.expect(t, 0, "rows", path, "--keys"); !errors.Is(f.Err(), want) || strings.ReplaceAll(got, "route.t.", "") != keys {
				t.Fatalf("%s: error %v, want %v; keys %q, want %q", kind, f.Err(), want, got, keys)
			}
		}
		holdsAll(t, w.expect(t, 0, "adopt-log", path, "-y"), "Nothing was changed")
		w.replace(t)
		w.put(t, "a")
		testkit.Must(t, f.Close())
		holdsAll(t, w.expect(t, 0, "adopt-log", path, "--dry-run"), "removing 2 of its 3")
		w.expect(t, 2, "adopt-log", path)
		restart(runtime.Options{}, runtime.ErrLogReplaced, "a\nb\nc\n")

		// A permit is for one log.
		holdsAll(t, w.expect(t, 0, "adopt-log", path, "-y"), "restart its process")
		w.replace(t)
		w.put(t, "b")
		restart(runtime.Options{}, runtime.ErrLogReplaced, "a\nb\nc\n")
		w.expect(t, 0, "adopt-log", path, "-y")
		restart(runtime.Options{}, nil, "b\n")
		if _, err := os.Stat(repair.PermitPath(path)); err == nil {
			t.Error("the permit remains")
		}

		testkit.Must(t, f.Close())
		w.expect(t, 0, "adopt-log", path, "-y", "--force")
		restart(runtime.Options{}, nil, "b\n")
		holdsAll(t, w.expect(t, 0, "status", path), "lost its latest writes", "replaces the rows")

		w.replace(t)
		testkit.Must(t, os.WriteFile(repair.PermitPath(path), []byte("damaged"), 0o600))
		restart(runtime.Options{KeepRetrying: true}, runtime.ErrLogReplaced, "b\n")
		restart(runtime.Options{KeepRetrying: true, Repair: runtime.RepairOptions{Mode: runtime.RepairOff}}, runtime.ErrLogReplaced, "b\n")
		holdsAll(t, abc(t).expect(t, 1, "adopt-log", path, "-y"), "did not use the permit", "--server")
		holdsAll(t, w.expect(t, 1, "adopt-log", path, "-y"), "none of the node's 1 key;")
		holdsAll(t, w.expect(t, 0, "adopt-log", path, "-y", "--force"), "has switched", "removing 1 of its 1")
		testkit.Must(t, f.Status().Ready())
	}
}

// The process accepts stale rows, as fold.Open does. With --wait that is not enough.
func TestStatusWaitsByTheStrictRule(t *testing.T) {
	w := abc(t)
	f, path := w.serve(t, storePebble, t.TempDir(), runtime.Options{KeepRetrying: true})
	lenient := httptest.NewServer(foldhttp.New(foldhttp.Options{Ready: foldhttp.StaleOK, NoSocket: true}, f))
	defer lenient.Close()
	w.expect(t, 0, "status", "--wait=1m", path, lenient.URL)
	w.replace(t)
	testkit.Eventually(t, "the fold stops", func() bool { return f.Err() != nil })
	w.expect(t, 0, "status", lenient.URL)
	holdsAll(t, w.expect(t, 1, "status", "--wait=1ms", lenient.URL), "is stopped", "not ready")
}

func TestARefusedRestoreContinuesAfterAnExport(t *testing.T) {
	t.Parallel()
	w, exports := abc(t), t.TempDir()
	dir, _ := w.fold(t, storePebble)
	w.moveOn(t)
	source := &artifact.LocalSource{Dir: exports, Artifact: anyStoreKind(), Scratch: t.TempDir()}
	w.serve(t, storePebble, dir, runtime.Options{KeepRetrying: true, Repair: runtime.RepairOptions{Mode: runtime.RepairRestore, Source: source}})
	holdsAll(t, w.expect(t, 1, "status", dir), "is stopped", "fold export")
	_, healthy := w.serve(t, storePebble, t.TempDir(), runtime.Options{})
	w.expect(t, 0, "export", healthy, "--to", filepath.Join(exports, "1"))
	holdsAll(t, w.expect(t, 0, "status", "--wait=1m", dir), "had dropped updates", "the rows of an artifact")
}

// sampleReport returns a synthetic report in which the last of n folds is stuck.
func sampleReport(n int, second int64) *foldhttp.Report {
	r := &foldhttp.Report{Time: time.Unix(second, 0), Host: "\x1b[2J"}
	for i := range n {
		r.Folds = append(r.Folds, foldhttp.FoldReport{Name: fmt.Sprint("f", i), State: runtime.StateLive, Updates: uint64(70 * second)})
	}
	last := &r.Folds[n-1]
	last.State, last.NotReady, last.Problems = runtime.StateStuck, "stuck", []foldhttp.Problem{{Text: "key\n\x1b[2J" + strings.Repeat("界", 99), Hint: "wait"}}
	return r
}

func TestStatusAndTopOfURLs(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/statusz" {
			_ = json.NewEncoder(w).Encode(sampleReport(2, 1))
		}
	}))
	defer srv.Close()
	url := strings.Replace(srv.URL, "//", "//user:hunter2@", 1)
	for args, code := range map[string]int{"status": 3, "status --json": 3, "top": 0, "top --json -n2 --interval=1ms": 0} {
		r := run(t, nil, append(strings.Fields(args), "--timeout=1m", url, url+"/other?token=hunter2")...)
		holdsAll(t, r.out, "f0", "stuck", `key\n`, "decode the answer")
		if r.code != code || strings.Contains(r.out+r.err, "hunter2") || strings.Contains(r.out, "\x1b") {
			t.Errorf("%s: code %d: %q", args, r.code, r.out+r.err)
		}
	}
}

func TestTopScreen(t *testing.T) {
	m := &topModel{now: make([]target, 1), before: make([]target, 1), poll: func(int, time.Duration) tea.Cmd { return nil }}
	m.Update(tea.WindowSizeMsg{Width: 80, Height: 24})
	holdsAll(t, m.View().Content, "connecting")
	m.Update(probed{0, target{Target: "n", Report: sampleReport(200, 1)}})
	m.Update(probed{0, target{Target: "n", Report: sampleReport(200, 3)}})
	screen := m.View().Content
	holdsAll(t, screen, "1 not ready", "> n       f199  stuck", " 70 ", "wait")
	for i, line := range strings.Split(screen, "\n") {
		if i >= 24 || ansi.StringWidth(line) > 80 || strings.Contains(line, "\x1b[2J") {
			t.Errorf("line %d: %q", i, line)
		}
	}
	m.Update(tea.KeyPressMsg{Code: tea.KeyEnd})
	holdsAll(t, m.View().Content, "> n       f198", "f198 is live")
}

func TestDocumentOfRemedies(t *testing.T) {
	text, w := reference(t), abc(t)
	path, _ := w.fold(t, storePebble)
	w.replace(t)
	w.put(t, "a")
	show := func(code int, args ...string) { shows(t, text, w.expect(t, code, args...), path, "/var/lib/node/fold") }
	show(0, "rows", path, "route.t.", "--schema", schemaFile(t, &foldtestv1.Route{}))
	show(1, "status", path, "--json")
	for _, verb := range []string{"put-back", "adopt-log"} {
		show(0, verb, path, "--dry-run")
		show(0, verb, path, "--dry-run", "--json")
	}
}
