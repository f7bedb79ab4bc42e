package nodes

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func connectThrough(t *testing.T, s *natstest.Server, link *outageDialer, opts ...nats.Option) *nats.Conn {
	opts = append(opts, nats.SetCustomDialer(link), nodetest.LogErrors(t))
	nc := testkit.Value(fold.Connect(testkit.Context(t), s.URL(), opts...))
	t.Cleanup(nc.Close)
	return nc
}

func openEmpty(
	ctx context.Context, t *testing.T, nc *nats.Conn, dir string, opts ...fold.Option,
) (*nodetest.DB, error) {
	opts = append(opts, fold.AllowEmptyStart(), nodetest.NoBallast, nodetest.Log(t))
	if dir == "" {
		opts = append(opts, fold.InMemory())
	}
	db, err := fold.Open(ctx, nc, dir, naturalv1fold.Test, opts...)
	if err == nil {
		t.Cleanup(func() { testkit.Must(t, db.Close()) })
	}
	return db, err
}

func TestAnEmptyStartServesNothingElseUntilItHasLoaded(t *testing.T) {
	t.Parallel()
	for name, dir := range map[string]string{"in memory": "", "on disk": t.TempDir()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ctx, link := natstest.New(t), testkit.Context(t), new(outageDialer)
			putSiteRange(t, nodetest.Open(t, s, "", fold.InMemory(), nodetest.Create), 0, 300)
			link.down.Store(true)
			nc := connectThrough(t, s, link)
			if dir != "" { // the store that an empty start leaves has not loaded an empty bucket
				testkit.Must(t, testkit.Value(openEmpty(ctx, t, nc, dir)).Close())
			}
			db := testkit.Value(openEmpty(ctx, t, nc, dir, fold.Join("pod", nil)))

			if status := db.Status(); status.EmptySince.IsZero() || status.Resumed || db.Ready() == nil {
				t.Errorf("the node is empty since %v, has resumed: %v, and is strictly ready: %v; want it empty",
					status.EmptySince, status.Resumed, db.Ready() == nil)
			}
			if code, body := nodetest.Get(db.Node, "/readyz"); code != http.StatusOK {
				t.Errorf("/readyz gives %d (%s), want 200", code, body)
			}
			if _, metrics := nodetest.Get(db.Node, "/metrics"); !hasLine(metrics, `condition="empty"`, "} 1") {
				t.Error("the metrics lack the condition empty")
			}
			_, err := db.Export(ctx, filepath.Join(t.TempDir(), "export"))
			if !errors.As(err, new(*runtime.NotReadyError)) {
				t.Errorf("Export returns %v, want a refusal", err)
			}

			seen := make(chan int, 10)
			count := func(context.Context) error {
				n, err := nodetest.ScanSites(t, db)
				seen <- n
				return err
			}
			go db.Render(ctx, func(ctx context.Context, _ naturalv1fold.TestTables) error { return count(ctx) })
			idle := func(context.Context, naturalv1fold.SiteKey, *naturalv1.Site) error { return nil }
			go db.Tables.Site.Reconcile(ctx, idle, fold.AfterFirstPass(count))
			// Real time: without a connection, Render would give up on a stale node after a second.
			if err := db.WaitHydrated(testkit.Within(t, 2*time.Second)); err == nil || len(seen) > 0 {
				t.Fatalf("without NATS WaitHydrated returns %v, and there are %d calls; want none", err, len(seen))
			}

			link.down.Store(false)
			for range 2 {
				if n := testkit.Receive(t, "a call of Render or AfterFirstPass", seen); n != 300 {
					t.Errorf("a call has seen %d sites, want 300", n)
				}
			}
			if since := db.Status().EmptySince; !since.IsZero() {
				t.Errorf("after its load the node is empty since %v, want zero", since)
			}
			testkit.Eventually(t, "the node is in its fleet", func() bool { return db.Status().Fleet.Error == "" })
		})
	}
}

func hasLine(text, part, suffix string) bool {
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) && strings.HasSuffix(strings.TrimSpace(line), suffix) {
			return true
		}
	}
	return false
}

func TestAnEmptyStartLoadsAsUsualWhileNATSIsUp(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	putSiteRange(t, nodetest.Open(t, s, "", fold.InMemory(), nodetest.Create), 0, 20)
	db := testkit.Value(openEmpty(testkit.Context(t), t, nodetest.Connect(t, s), ""))
	if n := testkit.Value(nodetest.ScanSites(t, db)); n != 20 || db.Ready() != nil {
		t.Errorf("Open returns with %d sites (%v), want 20", n, db.Ready())
	}
}

func TestAnEmptyStartDoesNotWaitForASilentServer(t *testing.T) {
	t.Parallel()
	silent := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))
	defer silent.Close()
	nc := testkit.Value(fold.Connect(t.Context(), "nats://"+silent.Addr().String(), nodetest.LogErrors(t)))
	defer nc.Close()
	// Real time: the first deadline is below the time after which Open gives up by itself.
	for _, deadline := range []time.Duration{time.Second, testkit.Patience} {
		ctx := testkit.Within(t, deadline)
		db, err := openEmpty(ctx, t, nc, "")
		if err != nil || db.Status().EmptySince.IsZero() || (deadline > time.Second && ctx.Err() != nil) {
			t.Errorf("with a deadline of %v, Open returns %v (%v), want an empty node", deadline, err, ctx.Err())
		}
	}
}

func TestAnEmptyStartFailsIfNATSRefusesTheNode(t *testing.T) {
	t.Parallel()
	noJetStream := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.>"}}}
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.Users = []*server.User{
			{Username: "app", Password: "right"},
			{Username: "guest", Password: "right", Permissions: noJetStream},
		}
	}})
	for _, c := range []struct{ user, password, want string }{
		{"app", "wrong", "authorization violation"},
		{"guest", "right", "permission"},
		{"app", "right", kv.ErrBucketNotFound.Error()},
	} {
		ctx := testkit.Context(t)
		_, err := openEmpty(ctx, t, connectThrough(t, s, new(outageDialer), nats.UserInfo(c.user, c.password)), "")
		if err == nil || !strings.Contains(strings.ToLower(err.Error()), c.want) || ctx.Err() != nil {
			t.Errorf("for user %s, Open returns %v; want %q", c.user, err, c.want)
		}
	}
}

// withoutConsumers is a bucket on a cluster that has no quorum.
type withoutConsumers struct{ *kvtest.Log }

func (withoutConsumers) Open(context.Context, kv.OpenRequest) (kv.Watch, error) {
	return nil, errors.New("JetStream system temporarily unavailable")
}

func TestAnEmptyStartDoesNotWaitForAServerThatOpensNoWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := openEmpty(testkit.Context(t), t, nil, "", func(c *fold.Config) {
			c.Buckets = func(name string, _ fold.BucketConfig, _ bool) (kv.Bucket, error) {
				return withoutConsumers{kvtest.NewLog(kvtest.Options{Bucket: name})}, nil
			}
		})
		if err != nil || db.Status().EmptySince.IsZero() {
			t.Errorf("Open returns %v, want an empty node", err)
		}
	})
}

func TestAnEmptyStartFailsInAnAccountWithoutJetStream(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.Accounts = []*server.Account{server.NewAccount("plain")}
		o.Users = []*server.User{{Username: "app", Password: "right", Account: o.Accounts[0]}}
	}})
	nc := connectThrough(t, s, new(outageDialer), nats.UserInfo("app", "right"))
	_, err := openEmpty(testkit.Context(t), t, nc, "")
	if want := "JetStream not enabled for account"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("Open returns %v, want %q", err, want)
	}
}

func TestAnEmptyStartFailsAtTheLimitOfConsumers(t *testing.T) {
	t.Parallel()
	s, ctx := natstest.New(t), testkit.Context(t)
	nodetest.Open(t, s, "", fold.InMemory(), nodetest.Create)
	js := testkit.Value(jetstream.New(nodetest.Connect(t, s)))
	config := testkit.Value(js.Stream(ctx, "KV_test")).CachedInfo().Config
	config.MaxConsumers = 1
	testkit.Value(js.UpdateStream(ctx, config))
	_, err := openEmpty(ctx, t, nodetest.Connect(t, s), "")
	if want := "--max-consumers"; !strings.Contains(fold.Hint(err), want) {
		t.Errorf("Open returns %v, want a hint with %q", err, want)
	}
}

// slowDialer makes connections on which the first rows, and all behind them, take longer than start.OutageLimit.
type slowDialer struct{ t *testing.T }

func (d slowDialer) Dial(network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	// Real time: the delay is the fault.
	delay := sync.OnceFunc(func() { <-testkit.Within(d.t, start.OutageLimit+time.Second).Done() })
	return &slowConn{Conn: conn, delay: delay}, err
}

type slowConn struct {
	net.Conn
	delay  func()
	pulled atomic.Bool
}

func (c *slowConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("CONSUMER.MSG.NEXT")) {
		c.pulled.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.pulled.Load() {
		c.delay()
	}
	return n, err
}

func TestAnEmptyStartWaitsForRowsOnASlowLink(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	putSiteRange(t, nodetest.Open(t, s, "", fold.InMemory(), nodetest.Create), 0, 20)
	nc := testkit.Value(nats.Connect(s.URL(), nats.SetCustomDialer(slowDialer{t})))
	t.Cleanup(nc.Close)
	db := testkit.Value(openEmpty(testkit.Context(t), t, nc, ""))
	if n := testkit.Value(nodetest.ScanSites(t, db)); n != 20 {
		t.Errorf("Open returns with %d sites, want 20", n)
	}
}

func TestAnInterruptedFirstLoadSaysThatItHasSomeRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, logged := kvtest.NewLog(kvtest.Options{Bucket: "test"}), testkit.NewLog(t, "the node")
		putSiteRange(t, foldtest.Open(t, naturalv1fold.Test, onBucket(log)), 0, 20)
		db := foldtest.Open(t, naturalv1fold.Test, fold.AllowEmptyStart(), onBucket(&vanishingLog{Log: log}),
			fold.Logger(slog.New(slog.NewTextHandler(logged, nil))))
		n := testkit.Value(nodetest.ScanSites(t, db))
		if want := "only a part of the rows"; n != 1 || !strings.Contains(logged.String(), want) {
			t.Errorf("Open returns with %d sites, want 1 and %q in the log", n, want)
		}
		if err, want := db.Ready(), "without some of its rows"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Ready returns %v, want %q", err, want)
		}
	})
}

// vanishingLog is a bucket whose server goes away after it has delivered one row.
type vanishingLog struct {
	*kvtest.Log
	gone atomic.Bool
}

func (l *vanishingLog) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	if l.gone.Load() {
		return nil, kv.ErrWatchLost
	}
	w, err := l.Log.Open(ctx, req)
	return vanishingWatch{w, &l.gone}, err
}

type vanishingWatch struct {
	kv.Watch
	gone *atomic.Bool
}

func (w vanishingWatch) Next(ctx context.Context, into kv.Delivery, _, maxBytes int) (kv.Delivery, error) {
	if w.gone.Swap(true) {
		return into, kv.ErrWatchLost
	}
	return w.Watch.Next(ctx, into, 1, maxBytes)
}

// dyingLog loses its server each time after a watch has asked for the rows.
type dyingLog struct{ *kvtest.Log }

func (dyingLog) Open(ctx context.Context, _ kv.OpenRequest) (kv.Watch, error) {
	bucket.ReportEarlyPull(ctx)
	return nil, kv.ErrWatchLost
}

func TestANodeStartsEmptyIfNATSGoesAwayBeforeTheFirstRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := dyingLog{kvtest.NewLog(kvtest.Options{Bucket: "test"})}
		db := foldtest.Open(t, naturalv1fold.Test, fold.AllowEmptyStart(), onBucket(log))
		if db.Status().EmptySince.IsZero() {
			t.Error("EmptySince is zero, want the time of the start")
		}
	})
}
