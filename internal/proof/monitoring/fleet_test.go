package monitoring

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli/novametrics"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/memstore"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/rounds"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/foldprom"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/lease"
	"github.com/typedfold/fold/runtime/store/pebblestore"
	"github.com/typedfold/fold/server"
)

const (
	root   = "../../../"
	bound  = 3 * time.Minute
	markup = `<img/src=x/onerror=alert(1)></td><script>alert("key")</script>`
)

var quiet = slog.New(slog.DiscardHandler)

func fetch(t testing.TB, url string) string {
	t.Helper()
	resp, err := (&http.Client{Timeout: bound}).Get(url)
	testkit.Must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	testkit.Must(t, err)
	return string(body)
}

// node is a fold of two tables, with a simulated bucket of its own.
type node struct {
	*runtime.Fold
	log    *kvtest.Log
	routes ft.RouteTable
}

func startNode(t testing.TB, limits kvtest.Limits, o runtime.Options, hook func() error) node {
	t.Helper()
	log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: limits})
	s, err := pebblestore.Open(t.TempDir(), pebblestore.Options{Durability: pebblestore.None, Logger: quiet})
	testkit.Must(t, err)
	o.Logger = quiet
	b := runtime.NewBuilder(log, s, o)
	var hooks ft.RouteHookFuncs
	if hook != nil {
		hooks.Apply = func(context.Context, []ft.RouteEvent) error { return hook() }
	}
	routes, err := ft.RegisterRoute(b, runtime.Resident(), ft.WithRouteHooks(hooks))
	testkit.Must(t, err)
	_, err = ft.RegisterSettings(b)
	testkit.Must(t, err)
	f, err := b.Start(t.Context())
	testkit.Must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	testkit.Eventually(t, "hydration", func() bool { return f.Status().Hydrated })
	return node{f, log, routes}
}

func (n node) put(t testing.TB, routes int) {
	t.Helper()
	for i := range routes {
		_, err := ft.NewRouteWriter(n.log).Put(t.Context(), &foldtestv1.Route{Tenant: "t", Domain: fmt.Sprint(i)})
		testkit.Must(t, err)
	}
}

func (n node) catchUp(t testing.TB) {
	t.Helper()
	testkit.Eventually(t, "the last revision", func() bool { return n.Status().Applied == n.log.Bounds().Last })
}

// export publishes an artifact, on a schedule that is too slow for an hour's retention.
func (n node) export(t *testing.T) *rounds.Scheduler {
	store, err := memstore.Open(objects.Options{})
	testkit.Must(t, err)
	tr, err := transport.New(transport.Options{Store: store, Key: "test"})
	testkit.Must(t, err)
	l, err := lease.New(lease.Options{Bucket: kvtest.NewLog(kvtest.Options{}), Key: "test", Holder: "a"})
	testkit.Must(t, err)
	live := func(ctx context.Context) (kv.LogInfo, error) {
		info, err := n.log.Info(ctx)
		info.Retention.MaxAge = time.Hour // the simulated bucket does not report it
		return info, err
	}
	s, err := rounds.NewScheduler(rounds.SchedulerOptions{Round: &rounds.Round{
		Lease: l, TTL: time.Hour, Export: n.Export, Transport: tr, Scratch: t.TempDir(), Live: live, Logger: quiet,
	}})
	testkit.Must(t, err)
	done := make(chan error)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	testkit.Eventually(t, "an export", func() bool { return s.Status().Outlook.HasNewest })
	return s
}

func startNova(t *testing.T) (_ prometheus.Gatherer, url string) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*bound)
	t.Cleanup(cancel)
	m, registry := novametrics.New(), prometheus.NewPedanticRegistry()
	testkit.Must(t, registry.Register(m))
	s, err := server.Open(ctx, server.Config{URL: natstest.New(t).URL()}, server.Options{Events: m.Events(), Logger: quiet})
	testkit.Must(t, err)
	t.Cleanup(func() { _ = s.Shutdown(ctx) })
	m.Watch(s)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	go func() { _ = s.Serve(l) }()
	c, err := client.New("http://" + l.Addr().String())
	testkit.Must(t, err)
	testkit.Must(t, c.CreateStream(ctx, "nova://demo/events", client.StreamConfig{Memory: true}))
	_, err = c.Append(ctx, "nova://demo/events", client.Bodies([]byte("a"))...)
	testkit.Must(t, err)
	_, err = c.Fence(ctx, "nova://demo/events", "<img src=x onerror=alert(1)>")
	testkit.Must(t, err)
	return registry, "http://" + l.Addr().String()
}

// incidents lists the alerts that each fold of startFleet must fire.
var incidents = map[string][]string{
	"healthy":   nil,
	"stuck":     {"FoldHookStuck"},
	"failing":   {"FoldFlushFailing"},
	"recreated": {"FoldStopped"},
	"misused":   {"FoldMassDelete", "FoldRejected", "FoldUnmatched", "FoldExportOld"},
}

// startFleet serves five folds and nova's metrics, and waits until the incidents show.
func startFleet(t *testing.T) (*httptest.Server, map[string]node) {
	untilEnd := func(err error) error {
		if t.Context().Err() != nil {
			return nil
		}
		return err
	}
	sealed := kvtest.Limits{Sealed: true}
	nodes := map[string]node{
		"healthy":   startNode(t, sealed, runtime.Options{}, nil),
		"stuck":     startNode(t, sealed, runtime.Options{StuckAfter: time.Second}, func() error { <-t.Context().Done(); return nil }),
		"failing":   startNode(t, sealed, runtime.Options{KeepRetrying: true}, func() error { return untilEnd(errors.New("reload failed: " + markup)) }),
		"recreated": startNode(t, sealed, runtime.Options{}, nil),
		"misused":   startNode(t, kvtest.Limits{MaxAge: time.Hour}, runtime.Options{}, nil),
	}
	nodes["healthy"].ReportFleet(runtime.FleetStatus{Name: "edge-1", Version: "v1.4.2", Nodes: 5, Labels: map[string]string{"region": markup}})
	go func() {
		_ = nodes["healthy"].Elect(t.Context(), markup, time.Minute, func(context.Context) error { return nil }) // until the test ends
	}()
	testkit.Eventually(t, "a leader", func() bool {
		all := nodes["healthy"].Status().Elections
		return len(all) == 1 && all[0].Role == "leader"
	})
	go func() {
		_ = nodes["healthy"].routes.Reconcile(t.Context(), func(context.Context, ft.RouteKey, *foldtestv1.Route) error { return nil })
	}()
	testkit.Eventually(t, "a reconciler", func() bool { return len(nodes["healthy"].Status().Reconcilers) == 1 })
	nova, _ := startNova(t)
	h := foldhttp.New(foldhttp.Options{Gatherer: nova})
	for name, n := range nodes {
		h.Add(foldprom.Target{Fold: n.Fold, Name: name})
		n.put(t, 200)
	}
	testkit.Eventually(t, "the hook", func() bool { s := nodes["stuck"].Status().Stuck; return s != nil && s.Table != "" })
	nodes["healthy"].catchUp(t)
	nodes["recreated"].catchUp(t)
	nodes["recreated"].log.Recreate()
	n := nodes["misused"]
	n.catchUp(t)
	for i := range 150 {
		n.log.Remove(fmt.Sprint("route.t.", i))
	}
	n.log.Set("route.t.199", "\xff")
	n.log.Set("route.t."+markup, "\xff")
	n.log.Set(markup+"\u202e.key", "x")
	n.catchUp(t)
	h.Add(foldprom.Target{Fold: n.Fold, Name: "misused", Exports: n.export(t)})
	for i, f := range h.Report().Folds {
		var last []string
		testkit.Eventually(t, fmt.Sprint(f.Name, incidents[f.Name]), func() bool {
			var alerts []string
			for _, p := range h.Report().Folds[i].Problems {
				if p.Alert != "FoldDiskLow" { // depends on the machine
					alerts = append(alerts, p.Alert)
				}
			}
			if !slices.Equal(alerts, last) {
				t.Log(f.Name, alerts)
			}
			last = alerts
			return slices.Equal(alerts, incidents[f.Name])
		})
	}
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s, nodes
}
