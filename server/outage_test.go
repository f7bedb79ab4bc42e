//go:build unix

package server_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

// outage is a node whose NATS a test disturbs.
type outage struct {
	*running
	ctx context.Context
}

func newOutage(t *testing.T, url string, options ...nats.Option) outage {
	t.Helper()
	ctx := testkit.Context(t)
	c := server.Config{URL: url, Connect: append(options, nats.ReconnectWait(10*time.Millisecond), nats.DontRandomize())}
	srv, err := server.Open(ctx, c, server.Options{Logger: testkit.Logger(t, "nova")})
	if err != nil {
		t.Fatal(err)
	}
	h := httptest.NewServer(srv.Handler())
	o := outage{&running{t: t, at: h.URL, srv: srv, dial: new(net.Dialer).DialContext}, ctx}
	t.Cleanup(func() {
		h.Close()
		ctx := testkit.Context(t)
		testkit.Must(o.t, srv.Shutdown(ctx))
	})
	return o
}

func (o outage) notReady(reason string) {
	o.t.Helper()
	testkit.Retry(o.t, func() error {
		if err := o.srv.Ready(o.ctx); err == nil || !strings.Contains(strings.ToLower(err.Error()), reason) {
			return fmt.Errorf("want %q from Ready, got %v", reason, err)
		}
		return nil
	})
	o.want(o.ctx, 200, "NOT_SERVING", "POST", "/grpc.health.v1.Health/Check", "{}")
	o.want(o.ctx, 503, "not ready", "GET", "/readyz", "")
	o.want(o.ctx, 200, "ok", "GET", "/livez", "")
}

func (o outage) ready() {
	o.t.Helper()
	testkit.Retry(o.t, func() error { return o.srv.Ready(o.ctx) })
}

func TestOutageOfTheLogin(t *testing.T) {
	t.Parallel()
	token := "right"
	s := natstest.New(t, natstest.Options{Tune: func(o *natsserver.Options) { o.Authorization = token }})
	var refused atomic.Int32
	o := newOutage(t, s.URL(), nats.Token(token), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		if errors.Is(err, nats.ErrAuthorization) {
			refused.Add(1)
		}
	}))
	token = "other"
	testkit.Must(o.t, s.Restart())
	o.notReady("authorization violation")
	testkit.Eventually(t, "the node keeps trying to log in", func() bool { return refused.Load() > 3 })
	token = "right"
	testkit.Must(o.t, s.Restart())
	o.ready()
}

func TestOutageOfAFrozenServer(t *testing.T) {
	t.Parallel()
	p := natstest.NewProcess(t, natstest.Newest, "")
	o := newOutage(t, p.URL())
	testkit.Must(o.t, p.Pause())
	o.notReady("nats is unavailable")
	testkit.Must(o.t, p.Resume())
	o.ready()
}

func TestOutageOfOneServerAmongSeveral(t *testing.T) {
	t.Parallel()
	frozen, useless, good := natstest.NewProcess(t, natstest.Newest, ""), natstest.New(t), natstest.New(t)
	o := newOutage(t, frozen.URL()+","+useless.URL()+","+good.URL())
	testkit.Must(o.t, natstest.Raw(useless).DisableJetStream())
	testkit.Must(o.t, frozen.Pause())
	testkit.Eventually(t, "the node moves to the good server", func() bool {
		return o.srv.Ready(o.ctx) == nil && natstest.Raw(good).NumClients() > 0
	})
	newOutage(t, frozen.URL()+","+good.URL()).ready()
}

func TestOutageOfAStream(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	o := newOutage(t, s.URL())
	o.want(o.ctx, 201, "", "PUT", "/v1/demo/events", "{}")
	nc, err := s.Connect()
	testkit.Must(o.t, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	testkit.Must(o.t, err)
	limit := func(size int32) {
		stream, err := js.Stream(o.ctx, "NOVA=demo=events")
		testkit.Must(o.t, err)
		config := stream.CachedInfo().Config
		config.MaxMsgSize = size
		_, err = js.UpdateStream(o.ctx, config)
		testkit.Must(o.t, err)
	}
	limit(1)
	o.want(o.ctx, 503, "", "GET", "/v1/demo/events", "")
	o.notReady("nova://demo/events accepts no writes")
	limit(-1)
	o.ready()
}
