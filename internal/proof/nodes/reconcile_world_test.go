package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

type (
	route     = foldtestv1.Route
	routeFunc = func(context.Context, ft.RouteKey, *route) error
)

var errOutside = errors.New("the outside refuses")

func want[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func wantBetween[T cmp.Ordered](t *testing.T, what string, got, least, most T) {
	t.Helper()
	if got < least || got > most {
		t.Errorf("%s: got %v, want %v to %v", what, got, least, most)
	}
}

// pass lets virtual time pass, and waits for all that happens at its end.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// lines collects texts from several goroutines.
type lines struct {
	mu  sync.Mutex
	all []string
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, string(b))
	return len(b), nil
}

// take returns the texts since the last call, sorted.
func (l *lines) take() string {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	text := strings.Join(slices.Sorted(slices.Values(l.all)), " ")
	l.all = nil
	return text
}

// world is a bucket and a node.
type world struct {
	*foldtest.Process[ft.TestTables]
	t             *testing.T
	log           *kvtest.Log
	calls, logged lines
}

func inWorld(t *testing.T, test func(*testing.T, *world), opts ...fold.Option) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, log: kvtest.NewLog(kvtest.Options{Bucket: "test"})}
		w.Process = w.startNode(opts...)
		test(t, w)
	})
}

func (w *world) startNode(opts ...fold.Option) *foldtest.Process[ft.TestTables] {
	return foldtest.Start(w.t, ft.Test, append(opts, func(c *fold.Config) {
		c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return w.log, nil }
		c.Logger = slog.New(slog.NewTextHandler(&w.logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
		c.Repair.AdoptNewLog = true
	})...)
}

func keyOf(domain string) ft.RouteKey { return ft.RouteKey{Tenant: "t", Domain: domain} }

// put writes a row as another client.
func (w *world) put(domain string, port uint32) {
	value, err := proto.Marshal(&route{Tenant: "t", Domain: domain, Port: port})
	testkit.Must(w.t, err)
	w.log.Set("route.t."+domain, string(value))
}

func (w *world) remove(domain string) { w.log.Remove("route.t." + domain) }

// start runs Reconcile, and returns a channel with its result.
func (w *world) start(ctx context.Context, f routeFunc, opts ...fold.ReconcileOption) chan error {
	synctest.Wait()
	done := make(chan error, 1)
	go func() { done <- w.Tables.Route.Reconcile(ctx, f, opts...) }()
	synctest.Wait()
	return done
}

// record notes a call as "domain=port". The port of a row that is gone is 0.
func (w *world) record(_ context.Context, key ft.RouteKey, row *route) error {
	_, err := fmt.Fprintf(&w.calls, "%s=%d", key.Domain, row.GetPort())
	return err
}

func (w *world) wantCalls(when, calls string) {
	w.t.Helper()
	want(w.t, "calls "+when, w.calls.take(), calls)
}

func (w *world) status() fold.ReconcileStatus {
	synctest.Wait()
	return w.Status().Reconcilers[0]
}

func (w *world) wantPage(path string, texts ...string) {
	w.t.Helper()
	page := httptest.NewRecorder()
	w.Handler().ServeHTTP(page, httptest.NewRequest("GET", path, nil))
	for _, text := range texts {
		if !strings.Contains(page.Body.String(), text) {
			w.t.Errorf("%s lacks %q:\n%s", path, text, page.Body)
		}
	}
}

func (w *world) alerts() bool {
	return slices.Contains(problem.Names(w.Status().Conditions(time.Now())), "FoldReconcileFailing")
}

// stamp gives a row a status that differs each time.
func stamp(row *route, exists bool) (*route, error) {
	if !exists {
		return nil, errors.New("the row is gone")
	}
	n, _ := strconv.Atoi(row.NodeId) // 0 at first
	row.NodeId = strconv.Itoa(n + 1)
	return row, nil
}
