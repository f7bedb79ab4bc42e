package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"

	"github.com/typedfold/fold/examples/quickstart"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/examples/routes/router"
)

// controlFlags are the flags of the commands that write and read the bucket. They need a fold only if it evicts.
type controlFlags struct {
	nats      quickstart.NATS
	timeout   time.Duration
	create    bool
	rev       uint64
	weight    uint
	disabled  bool
	node      string
	token     string
	unhealthy bool
	force     bool
}

func control(ctx context.Context, name string, args []string, stdout, stderr io.Writer) error {
	c := controlFlags{nats: quickstart.NATS{Name: "routes-" + name, MustConnect: true}}
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	fs.SetOutput(stderr)
	c.nats.Flags(fs)
	fs.Lookup("server").Usage = "NATS `URL` (required)"
	fs.DurationVar(&c.timeout, "timeout", 30*time.Second, "how long the command may take")
	switch name {
	case "list":
		fs.BoolVar(&c.unhealthy, "unhealthy", false, "leave out the routes whose origin answered the last probe of controller --probe")
	case "put":
		fs.BoolVar(&c.create, "create", false, "fail if the route exists")
		fs.UintVar(&c.weight, "weight", 0, "percentage of requests; 0 means all")
		fs.StringVar(&c.node, "node", "", "the `ID` of the node that runs the origin")
		fs.BoolVar(&c.disabled, "disabled", false, "keep the route but respond with 503")
		fallthrough
	case "delete":
		fs.Uint64Var(&c.rev, "rev", 0, "fail unless the route is at this `revision`, as shown by list")
	}
	if name == "put" || name == "claim" {
		fs.BoolVar(&c.force, "force", false, "claim the domain even if no router supplies the evicted claims")
	}
	if name != "list" {
		fs.StringVar(&c.token, "fencing-token", "", "write only if this fencing `token` is installed")
	}
	args, err := quickstart.ParseArgs(fs, args)
	if err != nil {
		return err
	}
	if err := checkArgs(name, args); err != nil {
		return err
	}
	if c.nats.Server == "" {
		return errors.New("--server is required; serve prints the address of its embedded server")
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.nats.Run(ctx, func(nc *nats.Conn, _, tmp string) error {
		return withFenceHint(c.run(ctx, nc, tmp, name, args, stdout, stderr))
	})
}

// checkArgs returns an error if a command has too many or too few arguments.
func checkArgs(name string, args []string) error {
	switch {
	case name == "list" && len(args) > 1:
		return errors.New("list: want at most one TENANT")
	case (name == "claim" || name == "delete") && len(args) != 2:
		return fmt.Errorf("%s: want TENANT DOMAIN", name)
	case (name == "put" || name == "move") && len(args) != 3:
		return fmt.Errorf("%s: want TENANT DOMAIN ORIGIN", name)
	}
	return nil
}

func (c controlFlags) run(
	ctx context.Context, nc *nats.Conn, dir, name string, args []string, stdout, stderr io.Writer,
) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	bucket, err := natskv.Open(ctx, js, router.Bucket, natskv.BucketConfig{})
	if err != nil {
		return err
	}

	info, err := bucket.Info(ctx)
	if err != nil {
		return err
	}
	if info.Retention.MaxAge > 0 || info.Retention.EvictsByLimit {
		return c.runOnNode(ctx, nc, dir, name, args, stdout, stderr)
	}

	if name == "list" {
		return c.list(ctx, bucketRows{bucket}, args, stdout)
	}
	token := fold.WithFencingToken(c.token)
	domains := claims{rows: bucketRows{bucket}, domains: domainsv1fold.NewDomainWriter(bucket, token)}
	return c.write(ctx, routesv1fold.NewRouteWriter(bucket, token), domains, name, args, stdout)
}

func (c controlFlags) write(
	ctx context.Context, w routesv1fold.RouteWriter, domains claims, name string, args []string, stdout io.Writer,
) (err error) {
	var rev routesv1fold.RouteRev
	switch name {
	case "put":
		rev, err = c.put(ctx, w, domains, args)
	case "move":
		rev, err = move(ctx, w, args)
	case "delete":
		return c.delete(ctx, w, domains, routesv1fold.RouteKey{Tenant: args[0], Domain: args[1]}, stdout)
	case "claim":
		if err := router.ValidateDomain(args[0], args[1]); err != nil {
			return err
		}
		return domains.claim(ctx, args[0], args[1])
	}
	if err == nil {
		fmt.Fprintf(stdout, "%s %s at revision %d\n", rev.Key().Tenant, rev.Key().Domain, rev.Seq())
	}
	return err
}

// put writes a whole route: unconditionally (Put), if it is absent (Create), or at a known revision
// (Update). It claims the domain of a route that may be new.
func (c controlFlags) put(ctx context.Context, w routesv1fold.RouteWriter, domains claims, args []string) (routesv1fold.RouteRev, error) {
	route := &routesv1.Route{Tenant: args[0], Domain: args[1], Origin: args[2], Enabled: !c.disabled, Weight: uint32(min(c.weight, 1000)), NodeId: c.node}
	if err := router.Validate(route); err != nil {
		return routesv1fold.RouteRev{}, err
	}
	key, err := routesv1fold.RouteKeyOf(route)
	switch {
	case err != nil:
		return routesv1fold.RouteRev{}, err
	case c.create && c.rev != 0:
		return routesv1fold.RouteRev{}, errors.New("--create and --rev are mutually exclusive: a new route has no revision")
	case c.rev != 0:
		return w.Update(ctx, route, fold.NewRev(key, c.rev))
	}
	if err := domains.claim(ctx, key.Tenant, key.Domain); err != nil {
		return routesv1fold.RouteRev{}, err
	}
	if c.create {
		return w.Create(ctx, route)
	}
	return w.Put(ctx, route)
}

// move changes one field with an atomic read-modify-write, which preserves concurrent changes to
// the others.
func move(ctx context.Context, w routesv1fold.RouteWriter, args []string) (routesv1fold.RouteRev, error) {
	key := routesv1fold.RouteKey{Tenant: args[0], Domain: args[1]}
	return w.Mutate(ctx, key, func(route *routesv1.Route, exists bool) (*routesv1.Route, error) {
		if !exists {
			return nil, fmt.Errorf("tenant %s has no route for %s; create one with put", key.Tenant, key.Domain)
		}
		route.Origin = args[2]
		return route, router.Validate(route)
	})
}

// delete removes a tenant's route in every spelling of its domain, since routers serve them all. With --rev it removes only
// the given spelling. It frees the domain if no route is left.
func (c controlFlags) delete(ctx context.Context, w routesv1fold.RouteWriter, domains claims, key routesv1fold.RouteKey, stdout io.Writer) error {
	keys, err := spellings(ctx, domains.rows, key)
	if err != nil {
		return err
	}
	host := runtime.CanonicalHost(key.Domain)
	if c.rev != 0 {
		if err := w.Delete(ctx, key, fold.At(fold.NewRev(key, c.rev))); err != nil || len(keys) > 1 {
			return err
		}
		return domains.release(ctx, key.Tenant, host)
	}
	if len(keys) == 0 {
		if err := router.ValidateDomain(key.Tenant, host); err != nil {
			return err
		}
		fmt.Fprintf(stdout, "tenant %s has no route for %s in the bucket\n", key.Tenant, host)
		keys = append(keys, routesv1fold.RouteKey{Tenant: key.Tenant, Domain: host}) // routers keep a route that the bucket has evicted
	}
	for _, key := range keys {
		if err := w.Delete(ctx, key); err != nil {
			return err
		}
	}
	return domains.release(ctx, key.Tenant, host)
}

// spellings returns the keys that have the tenant of want, and its domain in any spelling.
func spellings(ctx context.Context, from rows, want routesv1fold.RouteKey) ([]routesv1fold.RouteKey, error) {
	keys, err := from.routeKeys(ctx, routesv1fold.RouteByTenant(want.Tenant))
	return slices.DeleteFunc(keys, func(key routesv1fold.RouteKey) bool {
		return key.Tenant != want.Tenant || runtime.CanonicalHost(key.Domain) != runtime.CanonicalHost(want.Domain)
	}), err
}

// list prints the routes, and then the rejected values.
func (c controlFlags) list(ctx context.Context, from rows, args []string, stdout io.Writer) error {
	prefix := routesv1fold.RouteAll()
	if len(args) > 0 {
		prefix = routesv1fold.RouteByTenant(args[0])
	}
	routes, rejected, err := from.routes(ctx, prefix)
	if err != nil {
		return err
	}
	if c.unhealthy {
		routes = slices.DeleteFunc(routes, func(r routesv1fold.RouteRow) bool { return r.Value.GetHealthy() })
	}
	slices.SortFunc(routes, func(a, b routesv1fold.RouteRow) int {
		return strings.Compare(a.Key.String(), b.Key.String())
	})
	t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "TENANT\tDOMAIN\tORIGIN\tENABLED\tWEIGHT\tREVISION")
	for _, r := range routes {
		fmt.Fprintf(t, "%s\t%s\t%s\t%t\t%d\t%d\n",
			r.Key.Tenant, r.Key.Domain, r.Value.GetOrigin(), r.Value.GetEnabled(), r.Value.GetWeight(), r.Rev.Seq())
	}
	for _, r := range rejected {
		fmt.Fprintf(t, "rejected: %v\n", r)
	}
	return t.Flush()
}
