// Package router is an HTTP reverse proxy whose routing table is a fold of the bucket "edge": it serves from memory,
// restarts from its own disk, and follows the bucket as it changes.
package router

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
)

// Bucket is the logical bucket of the routes, as their schema names it.
const Bucket = "edge"

// Router proxies each request to the origin of its host's route. It is safe for concurrent use.
type Router struct {
	fold     *fold.Fold
	routes   routesv1fold.RouteTable
	hooks    *hooks
	proxy    *httputil.ReverseProxy
	ops      *foldhttp.Server
	draining atomic.Bool
}

// Start starts the fold and returns once the stored routes can be served, even if NATS is
// unreachable. On success the router owns the store.
func Start(ctx context.Context, bucket fold.Bucket, store fold.Store, o fold.Options) (*Router, error) {
	log := o.Logger
	if log == nil {
		log = slog.Default()
	}
	r := &Router{hooks: &hooks{}, proxy: newProxy(log)}
	b := fold.NewBuilder(bucket, store, o)
	var err error
	// Resident, since every request reads it: Peek costs a map look-up, Get a read of the store and a decode.
	if r.routes, err = routesv1fold.RegisterRoute(b, fold.Resident(), routesv1fold.WithRouteHooks(r.hooks)); err != nil {
		return nil, err
	}
	if r.fold, err = b.Start(ctx); err != nil {
		return nil, err
	}
	r.ops = foldhttp.New(foldhttp.Options{Logger: log}, r.fold)
	return r, nil
}

// Fold returns the router's fold.
func (r *Router) Fold() *fold.Fold { return r.fold }

// Ops returns the server of the metrics, probes and status page.
func (r *Router) Ops() *foldhttp.Server { return r.ops }

// Routes returns the route table.
func (r *Router) Routes() routesv1fold.RouteTable { return r.routes }

// Drain makes /readyz fail, so that a load balancer stops sending before the listener closes.
func (r *Router) Drain() { r.draining.Store(true) }

// Close commits what the fold has received, and closes its store.
func (r *Router) Close() error { return r.fold.Close() }

type targetKey struct{}

// ServeHTTP answers 404 for a host without a route, and 503 for one whose route is disabled.
func (r *Router) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	route := r.route(hostname(req.Host))
	switch {
	case route == nil:
		http.Error(w, "no route for this host", http.StatusNotFound)
		return
	case !route.GetEnabled():
		http.Error(w, "this route is disabled", http.StatusServiceUnavailable)
		return
	}
	target, err := originURL(route.GetOrigin())
	if err != nil {
		http.Error(w, "this route has no usable origin", http.StatusBadGateway)
		return
	}
	r.proxy.ServeHTTP(w, req.WithContext(context.WithValue(req.Context(), targetKey{}, target)))
}

// route returns the most specific route for host. A weighted route passes the rest of its requests
// to the next match, if there is one.
func (r *Router) route(host string) *routesv1.Route {
	var passedOver *routesv1.Route
	for key := range r.hooks.current.Load().match(host) {
		// The hook runs before the commit that Peek sees, so a key may have no row yet, or none any more.
		route, ok := r.routes.Peek(key)
		if !ok {
			continue
		}
		if w := route.GetWeight(); w == 0 || rand.Uint32N(100) < w {
			return route
		}
		if passedOver == nil {
			passedOver = route
		}
	}
	return passedOver
}

// hostname lowercases a Host header and strips its port and trailing dot, to match route domains.
func hostname(host string) string {
	u := url.URL{Host: host}
	return strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
}

var errOrigin = errors.New("origin must be an http or https URL, or host:port")

func originURL(origin string) (*url.URL, error) {
	if !strings.Contains(origin, "://") {
		origin = "http://" + origin
	}
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errOrigin // without the parser's own text, which may quote a password
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return nil, errors.New("origin must have a port from 1 to 65535")
	}
	return u, nil
}

var hostLabels = regexp.MustCompile(`^[-_a-z0-9]{1,63}(\.[-_a-z0-9]{1,63})*$`)

// isHost reports whether hostname can return host for a request.
func isHost(host string) bool {
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.String() == host || len(host) <= 253 && hostLabels.MatchString(host)
}

// Validate returns an error if a route cannot be served. Writers should call it: any client can
// write a route, so the router only skips bad ones.
func Validate(route *routesv1.Route) error {
	domain := route.GetDomain()
	host := strings.TrimPrefix(domain, "*.")
	switch {
	case route.GetTenant() == "":
		return errors.New("tenant is required")
	case domain != "*" && !isHost(host):
		return fmt.Errorf("domain %q: want a lower-case ASCII host name (xn-- for other letters) without a scheme, port or path, "+
			"*.name for all under it, or * for any", domain)
	case route.GetWeight() > 100:
		return fmt.Errorf("weight %d: want a percentage, or 0 for all", route.GetWeight())
	}
	_, err := originURL(route.GetOrigin())
	return err
}

func newProxy(log *slog.Logger) *httputil.ReverseProxy {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil // ignore proxy environment variables
	transport.MaxIdleConns, transport.MaxIdleConnsPerHost = 4096, 64
	transport.ResponseHeaderTimeout = 30 * time.Second
	return &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(p.In.Context().Value(targetKey{}).(*url.URL))
			p.Out.Host = p.In.Host // the origin sees the host that the client asked for
			p.SetXForwarded()
		},
		ErrorHandler: func(w http.ResponseWriter, req *http.Request, err error) {
			if req.Context().Err() == nil {
				log.Warn("router: origin failed", "host", req.Host, "err", err)
			}
			w.WriteHeader(http.StatusBadGateway)
		},
	}
}
