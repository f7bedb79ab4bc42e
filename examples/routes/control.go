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
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"

	"github.com/typedfold/fold/examples/quickstart"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/examples/routes/router"
)

// controlFlags are the flags of the commands that write and read the bucket. They need no fold.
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
}

func control(ctx context.Context, name string, args []string, stdout, stderr io.Writer) error {
	c := controlFlags{nats: quickstart.NATS{Name: "routes-" + name, MustConnect: true}}
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	fs.SetOutput(stderr)
	c.nats.Flags(fs)
	fs.Lookup("server").Usage = "NATS `URL` (required)"
	fs.DurationVar(&c.timeout, "timeout", 10*time.Second, "how long the command may take")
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
	return c.nats.Run(ctx, func(nc *nats.Conn, _, _ string) error { return c.run(ctx, nc, name, args, stdout) })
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

func (c controlFlags) run(ctx context.Context, nc *nats.Conn, name string, args []string, stdout io.Writer) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	bucket, err := natskv.Open(ctx, js, router.Bucket, natskv.BucketConfig{})
	if err != nil {
		return err
	}
	if name == "list" {
		return c.list(ctx, bucket, args, stdout)
	}
	return withFenceHint(c.write(ctx, bucket, name, args, stdout))
}

func (c controlFlags) write(ctx context.Context, bucket runtime.Bucket, name string, args []string, stdout io.Writer) (err error) {
	token := fold.WithFencingToken(c.token)
	w := routesv1fold.NewRouteWriter(bucket, token)
	domains := claims{bucket, domainsv1fold.NewDomainWriter(bucket, token)}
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
	keys, err := spellings(ctx, domains.bucket, key)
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

// spellings returns the keys in the bucket that have the tenant of want, and its domain in any spelling.
func spellings(ctx context.Context, bucket runtime.Bucket, want routesv1fold.RouteKey) (keys []routesv1fold.RouteKey, _ error) {
	scope, err := runtime.Prefixes(routesv1fold.RouteByTenant(want.Tenant).String())
	if err != nil {
		return nil, err
	}
	for entry, err := range bucket.Keys(ctx, scope) {
		if err != nil {
			return nil, err
		}
		key, err := routesv1fold.ParseRouteKey(entry.Key)
		if err == nil && key.Tenant == want.Tenant && runtime.CanonicalHost(key.Domain) == runtime.CanonicalHost(want.Domain) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// list reads the bucket itself, through the table's own parser.
func (c controlFlags) list(ctx context.Context, bucket runtime.Bucket, args []string, stdout io.Writer) error {
	prefix := routesv1fold.RouteAll()
	if len(args) > 0 {
		prefix = routesv1fold.RouteByTenant(args[0])
	}
	scope, err := runtime.Prefixes(prefix.String())
	if err != nil {
		return err
	}
	var routes []routesv1fold.RouteEvent
	var rejected []*fold.Rejection
	for entry, err := range bucket.Scan(ctx, scope) {
		if err != nil {
			return err
		}
		if route, rej := routesv1fold.ParseRoute(entry.Update); rej != nil {
			rejected = append(rejected, rej)
		} else if !c.unhealthy || !route.New.GetHealthy() {
			routes = append(routes, route)
		}
	}
	slices.SortFunc(routes, func(a, b routesv1fold.RouteEvent) int {
		return strings.Compare(a.Key.String(), b.Key.String())
	})
	t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "TENANT\tDOMAIN\tORIGIN\tENABLED\tWEIGHT\tREVISION")
	for _, r := range routes {
		fmt.Fprintf(t, "%s\t%s\t%s\t%t\t%d\t%d\n", r.Key.Tenant, r.Key.Domain, r.New.GetOrigin(), r.New.GetEnabled(), r.New.GetWeight(), r.Rev.Seq())
	}
	for _, r := range rejected {
		fmt.Fprintf(t, "rejected: %v\n", r)
	}
	return t.Flush()
}
