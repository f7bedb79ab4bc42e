package router

import (
	"context"
	"errors"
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
	r.policy, r.tunnels, r.ops = policy, tunnels, fold.Handler(r.edge, policy.Node, tunnels.Node)
	return nil
}

// tunnelsOf returns a service's tunnels by node. On a miss it catches up first, in case one has just registered. Concurrent
// calls of Sync share a round trip, so a flood of misses does not reach NATS.
func (r *Router) tunnelsOf(ctx context.Context, service string) map[string]pool {
	if tunnels := r.pools.of(service); tunnels != nil {
		return tunnels
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = r.tunnels.Sync(ctx) // without NATS, this node's rows are all there is
	return r.pools.of(service)
}

// pools holds what a table can't: the open connections of each tunnel. Its hooks may be given a batch twice.
type pools struct {
	mu        sync.RWMutex
	byService map[string]map[string]pool // then by node
}

type pool struct {
	target *url.URL
	*http.Transport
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
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := map[string]pool{} // a copy, since requests range over the old one
	for node, old := range p.byService[k.Service] {
		if node != k.Node {
			nodes[node] = old
		} else {
			old.CloseIdleConnections()
		}
	}
	if target != nil {
		nodes[k.Node] = pool{target, newTransport()}
	}
	if p.byService[k.Service] = nodes; len(nodes) == 0 {
		delete(p.byService, k.Service)
	}
}

func (p *pools) of(service string) map[string]pool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.byService[service]
}

// viaTunnel sends a request through any of a service's tunnels. A dead node's tunnels stay until its session ends, so it tries the
// next one if that is safe.
func viaTunnel(tunnels map[string]pool, req *http.Request) (res *http.Response, err error) {
	for _, t := range tunnels {
		req.URL.Scheme, req.URL.Host = t.target.Scheme, t.target.Host
		res, err = t.RoundTrip(req)
		op, _ := errors.AsType[*net.OpError](err)
		if unsent := op != nil && op.Op == "dial"; err == nil || req.Body != nil || !unsent && req.Method != http.MethodGet {
			break
		}
	}
	return res, err
}
