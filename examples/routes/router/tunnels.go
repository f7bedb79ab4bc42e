package router

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"

	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
)

// FollowTunnels adds the controller's rules and the edge nodes' tunnels, with their stores under dir. Call it before serving.
func (r *Router) FollowTunnels(ctx context.Context, nc *nats.Conn, dir string, opts ...fold.Option) error {
	policy, err := fold.Open(ctx, nc, filepath.Join(dir, "policy"), tunnelsv1fold.Policy, append(opts, fold.Resident(tunnelsv1fold.RuleDesc))...)
	if err != nil {
		return err
	}
	tunnels, err := fold.Open(ctx, nc, filepath.Join(dir, "tunnels"), tunnelsv1fold.Tunnels,
		append(opts, fold.Hooks(tunnelsv1fold.TunnelDesc, r.pools.load, r.pools.apply))...)
	if err != nil {
		return errors.Join(err, policy.Close())
	}
	r.policy, r.tunnels = policy, tunnels
	r.ops = fold.Handler(r.edge, r.others()...)
	return nil
}

// serveService forwards a request through a tunnel of the service. If there is none it catches up first, in case one has just
// registered. Concurrent calls of Sync share a round trip, so a flood of such requests does not reach NATS.
func (r *Router) serveService(w http.ResponseWriter, req *http.Request, name string) {
	tunnels := r.pools.of(name)
	if len(tunnels) == 0 {
		ctx, cancel := context.WithTimeout(req.Context(), time.Second)
		defer cancel()
		_ = r.tunnels.Sync(ctx) // without NATS, this node's rows are all there is
		tunnels = r.pools.of(name)
	}
	if len(tunnels) == 0 {
		http.Error(w, "this service has no tunnel", http.StatusServiceUnavailable)
		return
	}
	r.forward(w, req, &url.URL{}, tunnels) // RoundTrip picks the address
}

// pools holds what a table can't: the open connections of each tunnel. Its hooks may be given a batch twice.
type pools struct{ byService sync.Map }

// service is the tunnels of one service. It is replaced and never changed, since requests use it without a lock.
type service []tunnel

type tunnel struct {
	node   string
	target *url.URL
	pool   *http.Transport
}

func (p *pools) load(_ context.Context, rows tunnelsv1fold.TunnelRows) error {
	for row, err := range rows {
		if err != nil {
			return err
		}
		target, _ := originURL(row.Value.GetAddress()) // apply has rejected the invalid ones
		p.set(row.Key, target)
	}
	return nil
}

func (p *pools) apply(_ context.Context, events []tunnelsv1fold.TunnelEvent) error {
	for _, e := range events {
		target, err := originURL(e.New.GetAddress())
		switch {
		case e.Op == fold.OpPut && err != nil:
			return fold.Reject(e, err)
		case e.Op == fold.OpPut || e.Op.Removes():
			p.set(e.Key, target)
		}
	}
	return nil
}

// set replaces the pool of a tunnel, or removes it if target is nil.
func (p *pools) set(k tunnelsv1fold.TunnelKey, target *url.URL) {
	var next service
	for _, t := range p.of(k.Service) {
		if t.node == k.Node {
			t.pool.CloseIdleConnections()
		} else {
			next = append(next, t)
		}
	}
	if target != nil {
		next = append(next, tunnel{k.Node, target, newTransport()})
	}
	if len(next) == 0 {
		p.byService.Delete(k.Service)
	} else {
		p.byService.Store(k.Service, next)
	}
}

func (p *pools) of(name string) service {
	v, _ := p.byService.Load(name)
	tunnels, _ := v.(service)
	return tunnels
}

// RoundTrip sends a request through a random tunnel. A dead node's tunnels stay until its session ends, so it tries another
// if the request was not sent, or is safe to repeat.
func (s service) RoundTrip(req *http.Request) (res *http.Response, err error) {
	for _, i := range rand.Perm(len(s)) {
		out := req.Clone(req.Context())
		out.URL.Scheme, out.URL.Host = s[i].target.Scheme, s[i].target.Host
		if req.Body != nil {
			out.Body = io.NopCloser(req.Body) // a failed attempt closes it; the proxy does so at the end
		}
		res, err = s[i].pool.RoundTrip(out)
		op, _ := errors.AsType[*net.OpError](err)
		unsent, repeatable := op != nil && op.Op == "dial", req.Method == http.MethodGet && req.Body == nil
		if err == nil || !unsent && !repeatable {
			break
		}
	}
	return res, err
}
