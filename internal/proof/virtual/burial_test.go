package virtual

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
)

// The sleeps in this file are in virtual time.

// swept is long enough for every node to remove an expired row, and to write its marker.
const swept = 15 * time.Second

// graveyard is a bucket that allows TTLs.
type graveyard struct {
	t      *testing.T
	host   *host
	client *client
	stream jetstream.Stream
	// running has the nodes of try that have not been stopped.
	running []*pod
}

func withGraveyard(t *testing.T, cfg natskv.BucketConfig, story func(*graveyard)) {
	bubble(t, func(t *testing.T) {
		g := &graveyard{t: t, host: &host{dir: t.TempDir(), users: readerAndAdmin()}}
		g.host.start(t)
		defer g.host.stop()
		g.client = dial(t, g.host, 1, cfg)
		defer g.client.close(t)
		g.stream = testkit.Value(testkit.Value(g.client.conn.JetStream()).Stream(t.Context(), "KV_test"))
		defer func() {
			for len(g.running) > 0 {
				g.running[0].stop()
			}
		}()
		story(g)
	})
}

// readerAndAdmin returns the default user, who may do anything, and one with the role reader.
func readerAndAdmin() []*server.User {
	reader := natsperm.User{Buckets: []string{"test"}, Roles: []natsperm.Role{"reader"}, InboxPrefix: "_INBOX"}
	allow := testkit.Value(reader.Permissions())
	return []*server.User{{Username: "admin"}, {Username: "reader", Password: "p", Permissions: &server.Permissions{
		Publish:   &server.SubjectPermission{Allow: allow.Publish},
		Subscribe: &server.SubjectPermission{Allow: allow.Subscribe},
	}}}
}

// open starts a node. The caller closes it.
func (g *graveyard) open(dir string, opts ...fold.Option) *fold.DB[ft.TestTables] {
	nc := testkit.Value(g.client.conn.JetStream()).Conn()
	noSocket := func(c *fold.Config) { c.HTTP.NoSocket = true }
	opts = append([]fold.Option{nodetest.NoBallast, noSocket, fold.Logger(slog.New(slog.DiscardHandler))}, opts...)
	return testkit.Value(fold.Open(testkit.Within(g.t, bound), nc, dir, ft.Test, opts...))
}

func (g *graveyard) close(db *fold.DB[ft.TestTables]) { testkit.Must(g.t, db.Close()) }

// marker describes the key's last message, as any NATS client sees it.
func (g *graveyard) marker(key string) string {
	m, err := g.stream.GetLastMsgForSubject(g.t.Context(), "$KV.test."+key)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return "none"
	}
	testkit.Must(g.t, err)
	if m.Header.Get("KV-Operation") != "DEL" || m.Header.Get("Fold-Author") != "fold: expiry" {
		return fmt.Sprint("another message: ", m.Header)
	}
	ttl, err := time.ParseDuration(m.Header.Get("Nats-TTL"))
	if err != nil {
		return "permanent"
	}
	began := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // of every bubble
	return fmt.Sprint("until ", m.Time.Add(ttl).Sub(began).Round(time.Minute))
}

// write gives a key a value with each TTL in turn. One that begins with "!" is written by another client.
func (g *graveyard) write(id int64, ttls string) {
	ctx := g.t.Context()
	for text := range strings.FieldsSeq(ttls) {
		if foreign, ok := strings.CutPrefix(text, "!"); ok {
			m := &nats.Msg{Subject: "$KV.test." + sessionKey("eu", id), Header: nats.Header{"Nats-TTL": {foreign}}}
			testkit.Value(testkit.Value(g.client.conn.JetStream()).PublishMsg(ctx, m))
		} else {
			sessions := ft.NewSessionWriter(g.client.bucket, fold.WithTTL(testkit.Value(time.ParseDuration(text))))
			testkit.Value(sessions.Put(ctx, &foldtestv1.Session{Region: "eu", Id: id}))
		}
		time.Sleep(time.Millisecond) // the watch could skip a value that is overwritten at once
	}
}

func TestABurialLastsAsLongAsTheValuesThatCouldComeBack(t *testing.T) {
	cases := []struct{ ttls, want string }{
		{"2s", "none"},
		{"2s 3s", "none"},
		{"0 2s", "permanent"},
		{"10m 2s", "until 10m0s"},
		{"20m 10m 15m 2s 3s", "until 20m0s"},
		{"0 10m 2s", "permanent"},
		{"!10m !2s", "none"},
		{"0 !2s", "none"},
		{"!20m !10m 2s", "until 20m0s"},
	}
	for name, cfg := range map[string]natskv.BucketConfig{"TTLs": perKey, "markers": withMarkers} {
		t.Run(name, func(t *testing.T) {
			withGraveyard(t, cfg, func(g *graveyard) {
				db := g.open(g.t.TempDir())
				defer g.close(db)
				for i, c := range cases {
					g.write(int64(i), c.ttls)
				}
				time.Sleep(swept)
				for i, c := range cases {
					if got := g.marker(sessionKey("eu", int64(i))); got != c.want {
						g.t.Errorf("after the TTLs %q the marker is %q, want %q", c.ttls, got, c.want)
					}
				}
			})
		})
	}
}

func TestABurialIsAnExpiryToEveryTable(t *testing.T) {
	t.Run("from the watch", func(t *testing.T) { testBurialIsAnExpiry(t, true) })
	t.Run("under a scope", func(t *testing.T) { testBurialIsAnExpiry(t, true, fold.Scope("route.t.")) })
	t.Run("from a repair", func(t *testing.T) { testBurialIsAnExpiry(t, false) })
}

// testBurialIsAnExpiry has a second node with some options, which misses the writes of the TTLs. It can resume its
// watch if the bucket has an older row.
func testBurialIsAnExpiry(t *testing.T, hasOlderRow bool, opts ...fold.Option) {
	withGraveyard(t, perKey, func(g *graveyard) {
		t, ctx := g.t, g.t.Context()
		route, meta := &foldtestv1.Route{Tenant: "t", Domain: "a"}, &foldtestv1.RouteMeta{Tenant: "t", Domain: "a"}
		routeKey, metaKey := ft.RouteKey{Tenant: "t", Domain: "a"}, ft.RouteMetaKey{Tenant: "t", Domain: "a"}
		put := func(db *fold.DB[ft.TestTables], ttl time.Duration) {
			testkit.Value(db.With(fold.WithTTL(ttl)).Route.Put(ctx, route))
			testkit.Value(db.With(fold.WithTTL(ttl)).RouteMeta.Put(ctx, meta))
		}
		awayDir := t.TempDir()
		db, away := g.open(t.TempDir()), g.open(awayDir, opts...)
		defer g.close(db)
		if hasOlderRow {
			g.write(1, "0")
		}
		put(db, 0)
		testkit.Must(t, away.Sync(ctx))
		g.close(away)
		put(db, 2*time.Second)
		time.Sleep(swept)

		// Another service has a table for this key that does not keep it.
		burial := nats.Header{"KV-Operation": {"DEL"}, "Fold-Author": {"fold: expiry"}}
		js := testkit.Value(g.client.conn.JetStream())
		testkit.Value(js.PublishMsg(ctx, &nats.Msg{Subject: "$KV.test." + metaKey.String(), Header: burial}))

		away = g.open(awayDir, opts...)
		defer g.close(away)
		time.Sleep(swept)
		for name, node := range map[string]*fold.DB[ft.TestTables]{"the node that ran": db, "the other": away} {
			hasRoute := testkit.Value(node.Tables.Route.Has(ctx, routeKey))
			hasMeta := testkit.Value(node.Tables.RouteMeta.Has(ctx, metaKey))
			if hasRoute || !hasMeta {
				t.Errorf("%s has the route: %t, and the kept row: %t; want only the kept row", name, hasRoute, hasMeta)
			}

			var ends []string
			for c, err := range node.Tables.Route.Log(ctx, ft.RouteByTenant("t"), time.Time{}) {
				testkit.Must(t, err)
				if c.Op != fold.OpPut {
					ends = append(ends, c.Op.String())
				}
			}
			if got := cmp.Or(strings.Join(ends, " "), "nothing"); got != "aged_out" {
				t.Errorf("in the journal of %s, the route ends with %s, want one aged_out", name, got)
			}
		}
	})
}

func TestAReaderLogsNoDeniedBurial(t *testing.T) {
	withGraveyard(t, perKey, func(g *graveyard) {
		var logged atomic.Pointer[error]
		nc := testkit.Value(nats.Connect("nats://127.0.0.1:4222", nats.SetCustomDialer(g.client.line),
			nats.UserInfo("reader", "p"),
			nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { logged.Store(&err) })))
		defer nc.Close()
		// A node that keeps rows is denied more than the marker.
		db := testkit.Value(openService(g.t, nc, sessions, g.t.TempDir()))
		defer func() { testkit.Must(g.t, db.Close()) }()
		g.write(1, "0 2s")
		time.Sleep(swept)

		if err := nc.LastError(); err == nil || !strings.Contains(err.Error(), sessionKey("eu", 1)) {
			g.t.Errorf("the connection's last error is %v, want the denial of the marker", err)
		}
		if err := logged.Load(); err != nil {
			g.t.Errorf("the error handler got %q, want nothing", *err)
		}
	})
}
