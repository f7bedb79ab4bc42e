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
	"sync/atomic"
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
		append(opts, fold.Follow(r.pools.apply, tunnelsv1fold.TunnelDesc))...)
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

// pools holds what a table can't: the open connections of each tunnel.
type pools struct{ byService sync.Map }

// service is the tunnels of one service. It is replaced and never changed, since requests use it without a lock.
type service []tunnel

// apply is the function for fold.Follow. It gets the stored tunnels first, and then each change.
func (p *pools) apply(_ context.Context, c fold.Changes) error {
	for _, e := range fold.Events(c, tunnelsv1fold.TunnelDesc) {
		if e.New == nil {
			p.set(e.Key, nil)
			continue
		}
		target, err := originURL(e.New.GetAddress())
		if err != nil {
			return fold.Reject(e, err)
		}
		p.set(e.Key, target)
	}
	return nil
}

// set gives a tunnel its target, or removes it if target is nil.
func (p *pools) set(k tunnelsv1fold.TunnelKey, target *url.URL) {
	var next service
	for _, t := range p.of(k.Service) {
		switch {
		case t.node != k.Node:
			next = append(next, t)
		case target != nil && target.String() == t.target.String():
			return // events may repeat, and must not end the tunnel's requests
		default:
			time.AfterFunc(removedGrace, t.close)
		}
	}
	if target != nil {
		next = append(next, newTunnel(k.Node, target))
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
			out.Body = &attemptBody{body: req.Body}
		}
		res, err = s[i].RoundTrip(out)
		op, _ := errors.AsType[*net.OpError](err)
		unsent, repeatable := op != nil && op.Op == "dial", req.Method == http.MethodGet && req.Body == nil
		if err == nil || !unsent && !repeatable {
			break
		}
	}
	return res, err
}

// attemptBody is a request's body for one attempt. Close leaves an unread body open for the next attempt.
type attemptBody struct {
	body         io.ReadCloser
	read, closed atomic.Bool
}

func (b *attemptBody) Read(p []byte) (int, error) {
	b.read.Store(true) // before the check, so that a concurrent Close either prevents this Read or interrupts it
	if b.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.body.Read(p)
}

func (b *attemptBody) Close() error {
	b.closed.Store(true)
	if !b.read.Load() {
		return nil
	}
	return b.body.Close()
}

// removedGrace is how long the requests of a removed tunnel may go on. A node that stops cleanly can finish them.
const removedGrace = 5 * time.Second

var errTunnelRemoved = errors.New("the tunnel was removed")

// tunnel is the connections to one edge node, for one service.
type tunnel struct {
	node   string
	target *url.URL
	pool   *http.Transport
	open   context.Context // ends at close
	cancel context.CancelFunc
}

func newTunnel(node string, target *url.URL) tunnel {
	open, cancel := context.WithCancel(context.Background())
	return tunnel{node: node, target: target, pool: newTransport(), open: open, cancel: cancel}
}

// close ends the tunnel's requests. A frozen node would neither answer them nor hang up.
func (t tunnel) close() {
	t.cancel()
	t.pool.CloseIdleConnections()
}

// RoundTrip sends a request that ends when the tunnel is closed, also in the middle of its response.
func (t tunnel) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.open.Err() != nil {
		return nil, &net.OpError{Op: "dial", Err: errTunnelRemoved}
	}
	ctx, cancel := context.WithCancelCause(req.Context())
	forget := context.AfterFunc(t.open, func() {
		cancel(errTunnelRemoved)
		if req.Body != nil {
			_ = req.Body.Close() // the pool does not watch ctx while it waits for the client to send
		}
	})
	context.AfterFunc(ctx, func() { forget() })
	res, err := t.pool.RoundTrip(req.WithContext(ctx))
	if err == nil && res.StatusCode == http.StatusSwitchingProtocols {
		upgraded := res.Body // the pool no longer watches this connection
		context.AfterFunc(ctx, func() { _ = upgraded.Close() })
	}
	return res, err
}
