package virtual

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

// This file has the helpers for the stories about TTLs and kept rows. Their sleeps are in virtual time.

const ageLimit = time.Hour

var (
	aging         = natskv.BucketConfig{MaxAge: ageLimit}
	agingWithTTLs = natskv.BucketConfig{MaxAge: ageLimit, MessageTTL: natskv.Required}
)

// service is the tables of a program.
type service func(*runtime.Binder)

// Route has no on_age_out, RouteMeta has ON_AGE_OUT_KEEP, and Session has ON_AGE_OUT_DROP.
func routes(b *runtime.Binder)   { runtime.BindTable(b, ft.RouteDesc) }
func metas(b *runtime.Binder)    { runtime.BindTable(b, ft.RouteMetaDesc) }
func sessions(b *runtime.Binder) { runtime.BindTable(b, ft.SessionDesc) }

func routesAndMetas(b *runtime.Binder) {
	routes(b)
	metas(b)
}

// pod is a node of a service, with its own connection.
type pod struct {
	*fold.Node
	g   *graveyard
	nc  *nats.Conn
	dir string
}

// openService opens a node, and gives up after a minute.
func openService(t *testing.T, nc *nats.Conn, s service, dir string, opts ...fold.Option) (*fold.DB[struct{}], error) {
	schema := runtime.NewSchema("test", func(b *runtime.Binder) struct{} {
		s(b)
		return struct{}{}
	})
	noSocket := func(c *fold.Config) { c.HTTP.NoSocket = true }
	opts = append([]fold.Option{nodetest.NoBallast, noSocket, fold.Logger(slog.New(slog.DiscardHandler))}, opts...)
	return fold.Open(testkit.Within(t, time.Minute), nc, dir, schema, opts...)
}

// try is openService on a new connection of a user.
func (g *graveyard) try(s service, dir, user string, opts ...fold.Option) (*pod, error) {
	dial := []nats.Option{nats.InProcessServer(g.host.srv), g.host.logErrors()}
	if user != "" {
		dial = append(dial, nats.UserInfo(user, "p"))
	}
	nc := testkit.Value(nats.Connect("", dial...))
	db, err := openService(g.t, nc, s, dir, opts...)
	if err != nil {
		nc.Close()
		return nil, err
	}
	p := &pod{Node: db.Node, g: g, nc: nc, dir: dir}
	g.running = append(g.running, p)
	return p, nil
}

func (g *graveyard) resume(s service, dir string, opts ...fold.Option) *pod {
	g.t.Helper()
	p, err := g.try(s, dir, "", opts...)
	testkit.Must(g.t, err)
	return p
}

func (g *graveyard) start(s service, opts ...fold.Option) *pod {
	g.t.Helper()
	return g.resume(s, g.t.TempDir(), opts...)
}

// wantWait fails unless a new node of a service waits for rows.
func (g *graveyard) wantWait(s service, opts ...fold.Option) {
	g.t.Helper()
	_, err := g.try(s, g.t.TempDir(), "", opts...)
	if err == nil || errors.Is(err, fold.ErrNoChoice) || !strings.Contains(err.Error(), "this node lacks them") {
		g.t.Errorf("a new node opens with %v, want that it waits for the rows", err)
	}
}

func (p *pod) stop() {
	p.g.running = slices.DeleteFunc(p.g.running, func(other *pod) bool { return other == p })
	testkit.Must(p.g.t, p.Close())
	p.nc.Close()
}

// wantKeys fails unless the node's store has just these keys, apart from the busy one.
func (p *pod) wantKeys(want ...string) {
	t := p.g.t
	t.Helper()
	var got []string
	visit := func(key string, _ store.Record) (bool, error) {
		if key != "route.t.busy" {
			got = append(got, strings.Clone(key))
		}
		return true, nil
	}
	testkit.Must(t, store.EachRow(t.Context(), core.Follower(p.Fold).Store(), kv.AllKeys(), visit))
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the node has the keys %q, want %q", got, want)
	}
}

// wantProblems fails unless the node has just these conditions. It returns their texts and hints.
func (p *pod) wantProblems(want ...string) (text string) {
	p.g.t.Helper()
	var got []string
	for _, c := range p.Status().Conditions(time.Now()) {
		if len(c.Findings) > 0 && c.Name != "disk_low" && c.Name != "unmatched" {
			got, text = append(got, c.Name), text+fmt.Sprint(c.Findings)
		}
	}
	if !slices.Equal(got, want) {
		p.g.t.Errorf("the node has the problems %q, want %q: %s", got, want, text)
	}
	return text
}

func (g *graveyard) route(domain string, ttl time.Duration) {
	w := ft.NewRouteWriter(g.client.bucket, fold.WithTTL(ttl))
	testkit.Value(w.Put(g.t.Context(), &foldtestv1.Route{Tenant: "t", Domain: domain}))
}

func (g *graveyard) meta(domain string, ttl time.Duration) {
	w := ft.NewRouteMetaWriter(g.client.bucket, fold.WithTTL(ttl))
	testkit.Value(w.Put(g.t.Context(), &foldtestv1.RouteMeta{Tenant: "t", Domain: domain}))
}

// busy leaves a gap in the revisions, and lets the shortest TTL pass.
func (g *graveyard) busy() {
	g.route("busy", 0)
	g.route("busy", 0)
	time.Sleep(3 * time.Second)
}

func (g *graveyard) setMaxAge(age time.Duration) {
	config := testkit.Value(g.stream.Info(g.t.Context())).Config
	config.MaxAge = age
	testkit.Value(testkit.Value(g.client.conn.JetStream()).UpdateStream(g.t.Context(), config))
}

func (g *graveyard) purge(key string) {
	testkit.Must(g.t, g.stream.Purge(g.t.Context(), jetstream.WithPurgeSubject("$KV.test."+key)))
}
