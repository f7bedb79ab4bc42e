//go:build unix

package foldhttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/sys/unixsock"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func newLog() *kvtest.Log { return kvtest.NewLog(kvtest.Options{Bucket: "test"}) }

// startFold uses logstore for a path that ends in .log. Its hook rejects the second revision, quoting a secret.
func startFold(t *testing.T, log *kvtest.Log, path string) *runtime.Fold {
	t.Helper()
	var s runtime.Store
	var err error
	if strings.HasSuffix(path, ".log") {
		s, err = logstore.Open(path, logstore.Options{})
	} else {
		s, err = pebblestore.Open(path, pebblestore.Options{})
	}
	testkit.Must(t, err)
	b := runtime.NewBuilder(log, s, runtime.Options{Logger: slog.New(slog.DiscardHandler), ShutdownTimeout: time.Minute})
	_, err = ft.RegisterRoute(b, ft.WithRouteHooks(ft.RouteHookFuncs{Apply: func(_ context.Context, events []ft.RouteEvent) error {
		if events[0].Rev.Seq() == 2 {
			return runtime.Reject(events[0], errors.New("no node secret2"))
		}
		return nil
	}}))
	testkit.Must(t, err)
	f, err := b.Start(testkit.Context(t))
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, f.Close()) })
	testkit.Must(t, f.WaitHydrated(testkit.Context(t)))
	return f
}

func wantAnswer(t *testing.T, h http.Handler, route string, code int, part string) string {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", route, nil))
	if w.Code != code || !strings.Contains(w.Body.String(), part) {
		t.Errorf("%s: want %d with %q, got %d: %s", route, code, part, w.Code, w.Body)
	}
	return w.Body.String()
}

func TestSocketLifetime(t *testing.T) {
	long := strings.Repeat("x", 200)
	for name, path := range map[string]string{"dir": "d", "long dir": long, "file": "f.log", "long file": long + ".log", "at sign": "@d"} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			log, c := newLog(), NewClient(path)
			for range 2 { // the second start finds a stale socket
				if _, err := c.Status(testkit.Context(t)); !errors.Is(err, ErrNotServing) {
					t.Fatalf("before the start: %v", err)
				}
				f := startFold(t, log, path)
				Handler(f)
				if info, err := os.Stat(SocketPath(path)); err != nil || info.Mode() != os.ModeSocket|0o600 {
					t.Fatal(info, err)
				}
				for _, target := range []string{path, SocketPath(path)} {
					_, err := NewClient(target).Status(testkit.Context(t))
					testkit.Must(t, err)
				}
				testkit.Must(t, f.Close())
				if _, err := os.Stat(SocketPath(path)); !os.IsNotExist(err) {
					t.Fatalf("after Close: %v", err)
				}
				l, err := unixsock.Listen(testkit.Context(t), SocketPath(path))
				testkit.Must(t, err)
				testkit.Must(t, l.Close())
			}
		})
	}
}

func TestSocketIsNotOpened(t *testing.T) {
	dir := t.TempDir()
	f := startFold(t, newLog(), dir)
	warns := func(want string) {
		t.Helper()
		var out strings.Builder
		h := New(Options{Logger: slog.New(slog.NewTextHandler(&out, nil))}, f)
		wantAnswer(t, h, "/statusz", 200, "test")
		h.Remove(f)
		if !strings.Contains(out.String(), want) {
			t.Errorf("want a warning with %q, got %q", want, &out)
		}
	}
	New(Options{NoSocket: true}, f)
	testkit.Must(t, os.WriteFile(SocketPath(dir), nil, 0o600))
	warns("not a socket")
	testkit.Must(t, os.Remove(SocketPath(dir)))
	Handler(f)
	warns("in use")
	_, err := NewClient(dir).Status(testkit.Context(t))
	testkit.Must(t, err)
	testkit.Must(t, f.Close())
	warns("closed")
}

func TestCopyOfAKilledProcessIsRemoved(t *testing.T) {
	dir := t.TempDir()
	f, left := startFold(t, newLog(), dir), dir+"/.fold-artifact-1"
	testkit.Must(t, os.MkdirAll(left+"/artifact", 0o700))
	Handler(f)
	if _, err := os.Stat(left); !os.IsNotExist(err) {
		t.Errorf("the copy remains: %v", err)
	}
}

func TestTwoFoldsOfOneBucket(t *testing.T) {
	log, dir := newLog(), t.TempDir()
	a, b := startFold(t, log, t.TempDir()), startFold(t, log, dir)
	h := Handler(a, b)
	wantAnswer(t, h, "/metrics", 200, `fold_ready{bucket="test",fold="test#2"} 1`)
	if r, err := NewClient(dir).Status(testkit.Context(t)); err != nil || len(r.Folds) != 1 || r.Folds[0].Name != "test#2" {
		t.Errorf("on the socket: %+v, %v", r, err)
	}
	testkit.Must(t, b.Close())
	wantAnswer(t, h, "/livez", 200, "live")
	wantAnswer(t, h, "/readyz", 503, "test#2: fold not ready: stopped")
	wantAnswer(t, h, "/readyz?stale=ok", 503, "stopped")
	wantAnswer(t, h, "/rejected", 200, "[]")
	h.Remove(b)
	wantAnswer(t, h, "/readyz", 200, "ready")
	wantAnswer(t, Handler(), "/readyz", 503, "no node")
	wantAnswer(t, New(Options{NoSocket: true, Ready: func(runtime.Status) error { return io.EOF }}, a), "/readyz", 503, "EOF")
}

func TestValuesAreOnTheSocketOnly(t *testing.T) {
	log, dir, ctx := newLog(), t.TempDir(), testkit.Context(t)
	f := startFold(t, log, dir)
	for _, node := range []string{"secret1", "secret2"} {
		rev, err := ft.NewRouteWriter(log).Put(ctx, &foldtestv1.Route{Tenant: "t", Domain: "a", NodeId: node})
		testkit.Must(t, err)
		testkit.Must(t, f.WaitApplied(ctx, rev))
	}
	log.Set("other", "secret3")
	testkit.Must(t, f.WaitApplied(ctx, runtime.Seq(log.Set("route.t.\xff", "secret4"))))
	h, c := Handler(f), NewClient(dir)
	const reason = "no node secret2" // the hook quotes a field without debug_redact
	wantAnswer(t, h, "/", 200, reason)
	wantAnswer(t, h, "/rejected", 200, reason)
	for _, route := range []string{"/", "/events", "/statusz", "/rejected", "/metrics"} {
		if body := wantAnswer(t, h, route, 200, "Route"); strings.Contains(strings.ReplaceAll(body, reason, ""), "secret") {
			t.Errorf("%s shows a value: %s", route, body)
		}
	}
	wantAnswer(t, h, "/rows", 404, "")
	wantAnswer(t, h, "/rejected?limit=10001", 400, "from 1 to 10000")
	if r, err := c.Rejected(ctx, 1); err != nil || !r.More || r.Keys[0].Detail != reason {
		t.Errorf("rejected: %+v, %v", r, err)
	}
	var rows []Row
	rev, err := c.Rows(ctx, "route.t.", func(r Row) error { rows = append(rows, r); return nil })
	if err != nil || rev != 4 || len(rows) != 2 || rows[1].Key != "route.t.\xff" || string(rows[1].Value) != "secret4" || !strings.Contains(string(rows[0].Accepted.Value), "secret1") {
		t.Errorf("rows at %d: %+v, %v", rev, rows, err)
	}
}

func TestRowsAreOneSnapshot(t *testing.T) {
	const n = 100 // 6 MB, far more than a socket buffers
	log, dir, ctx := newLog(), t.TempDir(), testkit.Context(t)
	for i := range n {
		log.Set(fmt.Sprint("k.", i), strings.Repeat("v", 64<<10))
	}
	f := startFold(t, log, dir)
	Handler(f)
	got := 0
	rev, err := NewClient(dir).Rows(ctx, "", func(Row) error {
		if got++; got > 1 {
			return nil
		}
		return f.WaitApplied(ctx, runtime.Seq(log.Remove("k.99")))
	})
	if err != nil || got != n || rev != n {
		t.Errorf("%d rows at revision %d: %v", got, rev, err)
	}
	if _, err = NewClient(dir).Rows(ctx, "", func(Row) error { return f.Close() }); !errors.Is(err, ErrTruncated) {
		t.Errorf("closed during a read: %v", err)
	}
}

func TestClientChecksAnswers(t *testing.T) {
	for _, body := range []string{"", "<html>", `{"row":{}}`, `{"end":{"rows":1}}`, `{"error":"disk"}`} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) }))
		c := NewClient(s.URL)
		if _, err := c.Rows(testkit.Context(t), "", func(Row) error { return nil }); !errors.Is(err, ErrTruncated) {
			t.Errorf("rows from %q: %v", body, err)
		}
		if _, err := c.Status(testkit.Context(t)); err == nil {
			t.Errorf("%q is taken for a status", body)
		}
		s.Close()
	}
	s := httptest.NewServer(http.StripPrefix("/ops", Handler()))
	defer s.Close()
	for _, path := range []string{"/ops", "/ops/", "/ops/statusz"} {
		_, err := NewClient(s.URL + path).Status(testkit.Context(t))
		testkit.Must(t, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := NewClient(s.URL + "?token=secret").Status(ctx); !errors.Is(err, context.Canceled) || strings.Contains(err.Error(), "secret") {
		t.Errorf("canceled: %v", err)
	}
}

func TestProblemThresholds(t *testing.T) {
	now := time.Now()
	for i, c := range []struct {
		s    runtime.Status
		want string
	}{
		{runtime.Status{Store: runtime.StoreStatus{FreeBytes: 500 << 20, TotalBytes: 1 << 30}}, "FoldDiskLow"},
		{runtime.Status{Store: runtime.StoreStatus{FreeBytes: 4 << 30, TotalBytes: 100 << 30}}, "FoldDiskLow"},
		{runtime.Status{Store: runtime.StoreStatus{FreeBytes: 6 << 30, TotalBytes: 100 << 30}}, ""},
		{runtime.Status{BehindSince: now.Add(-59 * time.Second)}, ""},
		{runtime.Status{BehindSince: now.Add(-61 * time.Second)}, "FoldBehind"},
		{runtime.Status{WatchError: "no servers"}, "FoldWatchDown"},
		{runtime.Status{Owed: "markers"}, "FoldAuditPending"},
		{runtime.Status{Owed: "listing", Unconfirmed: 2}, "FoldUnconfirmed"},
		{runtime.Status{Tables: []runtime.TableStatus{{MassDelete: &runtime.MassDelete{Last: now.Add(-time.Hour)}}}}, ""},
	} {
		got := ""
		for _, p := range problemsOf(&FoldReport{Status: c.s}, now) {
			got += p.Alert
		}
		if got != c.want {
			t.Errorf("case %d: got %q, want %q", i, got, c.want)
		}
	}
}

func TestPendingAuditHints(t *testing.T) {
	for pendingAudit, want := range map[string]string{"markers": "purged by mistake", "listing": "fold confirm"} {
		p := problemsOf(&FoldReport{Owed: pendingAudit}, time.Now())
		if len(p) != 1 || !strings.Contains(p[0].Hint, want) {
			t.Errorf("%s: got %+v, want a hint with %q", pendingAudit, p, want)
		}
	}
}
