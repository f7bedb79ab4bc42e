package nodes

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

const shortTerm = 3 * time.Second

func wantProbe(t *testing.T, n *fold.Node, path string, code int, text string) {
	t.Helper()
	if got, body := nodetest.Get(n, path); got != code || !strings.Contains(body, text) {
		t.Errorf("%s answers %d %s, want %d and %q", path, got, body, code, text)
	}
}

func awaitStatus(t *testing.T, n *fold.Node, reached func(runtime.Status) bool) {
	t.Helper()
	if testkit.Poll(testkit.Context(t), func() bool { return reached(n.Status()) }) != nil {
		t.Fatalf("the status stays %+v", n.Status())
	}
}

func hasRole(role string) func(runtime.Status) bool {
	return func(s runtime.Status) bool { return len(s.Elections) == 1 && s.Elections[0].Role == role }
}

func TestConditionUnusable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, disk := foldtest.Shared(), foldtest.Disk()
		running := foldtest.Open(t, routesv1fold.Edge, bucket, deriveOrigins("!").Option())
		earlier := foldtest.Open(t, routesv1fold.Edge, bucket, disk)
		putOrigin(t, earlier, "a.example.com", "a!")
		testkit.Must(t, earlier.Close())
		restarted := foldtest.Open(t, routesv1fold.Edge, bucket, disk, deriveOrigins("!").Option())
		added := foldtest.Open(t, routesv1fold.Edge, bucket, deriveOrigins("!").Option())

		var terms, sweeps atomic.Int32
		reconcile := func(ctx context.Context) error {
			return added.Tables.Route.Reconcile(ctx, func(context.Context, routesv1fold.RouteKey, *routesv1.Route) error { return nil },
				fold.AfterFirstPass(func(context.Context) error { sweeps.Add(1); return nil }))
		}
		go func() {
			_ = added.Elect(t.Context(), "dns", shortTerm, func(ctx context.Context) error { terms.Add(1); return reconcile(ctx) })
		}()
		if err := reconcile(testkit.Context(t)); !strings.Contains(err.Error(), "unusable") || terms.Load() != 0 || sweeps.Load() != 0 {
			t.Errorf("%d terms and %d removals of orphans; Reconcile returns %v", terms.Load(), sweeps.Load(), err)
		}
		wantProbe(t, running.Node, "/readyz", 200, "")
		wantProbe(t, restarted.Node, "/readyz", 503, "unusable")
		wantProbe(t, added.Node, "/readyz", 503, "unusable")
		wantProbe(t, added.Node, "/metrics", 200, `fold_condition{alert="FoldImpaired",bucket="edge",condition="unusable",fold="edge"} 1`)

		putOrigin(t, running, "a.example.com", "a")
		awaitStatus(t, added.Node, func(runtime.Status) bool { return sweeps.Load() == 1 })
		wantProbe(t, added.Node, "/readyz", 200, "")
	})
}

func TestConditionWorkHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, release := foldtest.Start(t, routesv1fold.Edge), make(chan error)
		go func() { _ = p.Elect(t.Context(), "dns", shortTerm, func(context.Context) error { return <-release }) }()
		time.Sleep(time.Minute)
		wantProbe(t, p.Node, "/livez", 200, "")
		p.CutOff()
		time.Sleep(time.Minute)
		wantProbe(t, p.Node, "/livez", 200, "")
		p.Reconnect()
		time.Sleep(30 * time.Second)
		wantProbe(t, p.Node, "/livez", 503, "election dns")
		close(release)
		awaitStatus(t, p.Node, hasRole("leader"))
		wantProbe(t, p.Node, "/livez", 200, "")
	})
}

func TestConditionEndsATermInAnotherBucket(t *testing.T) {
	for name, fault := range map[string]func(context.Context) error{
		"fails": func(context.Context) error { return errUnusable },
		"hangs": func(ctx context.Context) error { return backoff.Sleep(ctx, 2*time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				buckets := foldtest.Shared()
				var worker atomic.Value
				var mended atomic.Bool
				control := func(name string, opts ...fold.Option) *fold.DB[routesv1fold.EdgeTables] {
					edge, policy := foldtest.Open(t, routesv1fold.Edge, append(opts, buckets)...), foldtest.Open(t, tunnelsv1fold.Policy, buckets)
					ensure := func(context.Context, routesv1fold.RouteKey, *routesv1.Route) error { worker.Store(name); return nil }
					go func() {
						_ = policy.Elect(t.Context(), "dns", shortTerm, func(ctx context.Context) error { return edge.Tables.Route.Reconcile(ctx, ensure) })
					}()
					time.Sleep(10 * time.Second)
					return edge
				}
				first := control("first", fold.Hooks(routesv1fold.RouteDesc, nil, func(ctx context.Context, _ []routesv1fold.RouteEvent) error {
					if mended.Load() {
						return nil
					}
					return fault(ctx)
				}))
				second := control("second")
				putOrigin(t, second, "a.example.com", "a")
				awaitStatus(t, first.Node, func(runtime.Status) bool { return worker.Load() == "second" })
				mended.Store(true)
				time.Sleep(2 * time.Minute)
				testkit.Must(t, second.Close())
				awaitStatus(t, first.Node, func(runtime.Status) bool { return worker.Load() == "first" })
			})
		})
	}
}

func TestConditionLeavesANameToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := foldtest.Shared()
		var mended atomic.Bool
		standby := foldtest.Open(t, tunnelsv1fold.Tunnels, bucket, fold.Hooks(tunnelsv1fold.TunnelDesc, nil, func(context.Context, []tunnelsv1fold.TunnelEvent) error {
			if mended.Load() {
				return nil
			}
			return errUnusable
		}))
		healthy := foldtest.Open(t, tunnelsv1fold.Tunnels, bucket)
		claim := func(db *fold.DB[tunnelsv1fold.TunnelsTables]) *fold.Session {
			s, err := db.StartSession(shortTerm, func(ctx context.Context, s *fold.Session) error {
				_, err := db.With(s).Tunnel.Create(ctx, &tunnelsv1.Tunnel{Service: "web", Node: "primary", Address: "a"})
				return err
			})
			testkit.Must(t, err)
			return s
		}
		wantTaken := func(want bool) {
			t.Helper()
			time.Sleep(time.Minute)
			if has, err := healthy.Tables.Tunnel.Has(t.Context(), tunnelsv1fold.TunnelKey{Service: "web", Node: "primary"}); err != nil || has != want {
				t.Errorf("the name is taken: %v, %v; want %v", has, err, want)
			}
		}
		holder := claim(healthy)
		wantTaken(true)
		claim(standby)
		testkit.Must(t, holder.Close(testkit.Context(t)))
		wantTaken(false)
		mended.Store(true)
		wantTaken(true)
	})
}

func TestConditionProjectionBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fails atomic.Bool
		apply := func(*tallyv1fold.TallyTx, tallyv1fold.TallyRecord) error {
			if fails.Load() {
				return errUnusable
			}
			return nil
		}
		writer, disk := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, apply), foldtest.Disk()
		for _, code := range []int{200, 503} {
			testkit.Must(t, writer.Append(testkit.Context(t), &tallyv1.Change{Group: "g", Name: "n"}))
			fails.Store(code == 503)
			p, err := fold.OpenProjection(testkit.Context(t), writer.Stream, "node", tallyv1fold.ProjectTally, apply, disk, nodetest.Log(t))
			testkit.Must(t, err)
			time.Sleep(time.Minute)
			wantProbe(t, p.Node, "/readyz", code, "")
			fails.Store(false)
			time.Sleep(time.Minute)
			wantProbe(t, p.Node, "/readyz", 200, "")
			testkit.Must(t, p.Close())
		}
	})
}

func TestConditionOriginLost(t *testing.T) {
	t.Parallel()
	s, ctx := natstest.New(t), testkit.Context(t)
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	_, err = natskv.Open(ctx, js, "origin", natskv.BucketConfig{})
	testkit.Must(t, err)
	_, err = js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test", Mirror: &jetstream.StreamSource{Name: "origin"}})
	testkit.Must(t, err)
	db := nodetest.Open(t, s, t.TempDir())
	testkit.Must(t, js.DeleteKeyValue(ctx, "origin"))
	awaitStatus(t, db.Node, func(s runtime.Status) bool { return s.Ready() != nil })
	wantProbe(t, db.Node, "/", 200, "nothing from its origin")
	wantProbe(t, db.Node, "/readyz", 200, "")
	_, err = natskv.Open(testkit.Context(t), js, "origin", natskv.BucketConfig{})
	testkit.Must(t, err)
	awaitStatus(t, db.Node, func(s runtime.Status) bool { return s.Ready() == nil })
}

func TestConditionNoBatches(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	db := nodetest.Open(t, s, t.TempDir(), nodetest.Create)
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	allowBatches := func(allow bool) {
		stream, err := js.Stream(testkit.Context(t), "KV_test")
		testkit.Must(t, err)
		c := stream.CachedInfo().Config
		c.AllowAtomicPublish = allow
		_, err = js.UpdateStream(testkit.Context(t), c)
		testkit.Must(t, err)
	}
	term, err := db.Campaign(testkit.Context(t), time.Minute)
	testkit.Must(t, err)
	allowBatches(false)
	term.Resign()
	go func() { _ = db.Lead(t.Context(), shortTerm, func(context.Context, *fold.Term) error { return nil }) }()
	awaitStatus(t, db.Node, func(s runtime.Status) bool { return s.FenceLacksBatches && hasRole("unfit")(s) })
	report, err := setup.Of(js, "test").Check(testkit.Context(t), setup.Wanted{})
	testkit.Must(t, err)
	if !slices.ContainsFunc(report.Findings, func(f setup.Finding) bool { return f.Topic == "fence" && f.Level == setup.Problem }) {
		t.Errorf("the check finds %+v", report.Findings)
	}
	allowBatches(true)
	awaitStatus(t, db.Node, func(s runtime.Status) bool { return !s.FenceLacksBatches && hasRole("leader")(s) })
}
