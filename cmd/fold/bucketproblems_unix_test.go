//go:build unix

package main

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func TestFullBucketShowsAsAProblem(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{MaxBytes: 4 << 10}, natstest.Options{})
	ctx := testkit.Context(t)

	var err error
	for i := 0; i < 1000 && err == nil; i++ {
		route := &foldtestv1.Route{Tenant: "t", Domain: fmt.Sprint("d", i), NodeId: "n"}
		_, err = ft.NewRouteWriter(w.bucket).Put(ctx, route)
	}
	if err == nil || !w.bucket.Trimmer().IsFull(err) {
		t.Fatalf("got %v, want the refusal of a full bucket", err)
	}

	// top shows only a node's first problem, and a real disk may be low.
	store := testkit.Value(pebblestore.Open("store", pebblestore.Options{FS: vfs.NewMem(), MinFreeBytes: -1}))
	f := w.serveStore(t, store, runtime.Options{})
	testkit.Eventually(t, "the node reads the bucket's size", func() bool { return f.Status().BucketUsed > 0 })
	srv := httptest.NewServer(foldhttp.Handler(f))
	defer srv.Close()

	const problem = "% full; at its limit"
	holdsAll(t, w.expect(t, cli.ExitOK, "status", srv.URL), problem, "fold bucket check test")
	holdsAll(t, w.expect(t, cli.ExitOK, "top", srv.URL), problem)

	page := httptest.NewRecorder()
	foldhttp.Handler(f).ServeHTTP(page, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
	holdsAll(t, page.Body.String(), problem, "fold bucket check test")
}

func TestTTLsRaiseNoAlarmInATableThatDrops(t *testing.T) {
	t.Parallel()
	for policy, want := range map[string]bool{"ON_AGE_OUT_KEEP": true, "ON_AGE_OUT_DROP": false} {
		t.Run(policy, func(t *testing.T) {
			w := newWorld(t, natskv.BucketConfig{MessageTTL: natskv.Required}, natstest.Options{})
			ctx := testkit.Context(t)
			schema := t.TempDir()
			writeFile(t, schema, "a.proto", strings.Replace(firstPattern, `owner: "session"`, "on_age_out: "+policy, 1))

			for range 2 { // to a new node, an overwrite looks like an eviction
				w.raw(t, "route.a", wireField(1, "a"))
			}

			s := testkit.Value(kinds[storePebble](t.TempDir()))
			b := runtime.NewBuilder(w.bucket, s, runtime.Options{Logger: slog.New(slog.DiscardHandler)})
			testkit.Value(runtime.Register(b, descOf(testkit.Value(tables.Load(ctx, schema)).Tables[0])))

			f := testkit.Value(b.Start(ctx))
			t.Cleanup(func() { testkit.Must(t, f.Close()) })
			foldhttp.Handler(f)
			testkit.Must(t, f.WaitHydrated(ctx))

			out := w.expect(t, cli.ExitOK, "status", s.Info().Path)
			for _, part := range []string{"may have evicted", "on_age_out: ON_AGE_OUT_DROP"} {
				if got := strings.Contains(out, part); got != want {
					t.Errorf("the status has %q: got %v, want %v:\n%s", part, got, want, out)
				}
			}
		})
	}
}
