package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"

	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
)

var errTaken = errors.New("the domain belongs to another tenant")

// claims gives each domain to the first tenant that asks for it.
type claims struct {
	rows    rows
	domains domainsv1fold.DomainWriter
	// refuseNew is set if rows may lack a claim.
	refuseNew bool
}

// claim gives domain to tenant, or returns errTaken. Of two concurrent calls of Create, only one succeeds.
func (c claims) claim(ctx context.Context, tenant, domain string) error {
	for {
		claim, exists, err := c.get(ctx, domain)
		switch {
		case err != nil:
			return err
		case exists && claim.Value.GetTenant() == tenant:
			return nil
		case exists:
			return taken(claim.Value.GetTenant(), domain)
		}
		if err := c.checkFree(ctx, tenant, domain); err != nil {
			return err
		}
		if c.refuseNew {
			return fmt.Errorf("%w; if no other tenant has %s, pass --force", errIncomplete, domain)
		}
		if _, err := c.domains.Create(ctx, &domainsv1.Domain{Host: domain, Tenant: tenant}); !errors.Is(err, kv.ErrConflict) {
			return err
		}
	}
}

// release frees domain, if it belongs to tenant.
func (c claims) release(ctx context.Context, tenant, domain string) error {
	claim, exists, err := c.get(ctx, domain)
	if err != nil || !exists || claim.Value.GetTenant() != tenant {
		return err
	}
	return c.domains.Delete(ctx, claim.Key, fold.At(claim.Rev))
}

// get reads the claim of domain.
func (c claims) get(ctx context.Context, domain string) (claim domainsv1fold.DomainRow, exists bool, _ error) {
	key := domainsv1fold.DomainKey{Host: domain}
	if _, err := key.AppendKey(nil); err != nil {
		return claim, false, nil // nobody can claim what is no host name
	}
	return c.rows.claim(ctx, key)
}

// checkFree returns errTaken if domain would take requests from another tenant. That tenant may have a wildcard above it, or a
// route that was written without a claim. The most specific of those decides, as it does for a request.
func (c claims) checkFree(ctx context.Context, tenant, domain string) error {
	var names []string
	for name := runtime.CanonicalHost(domain); name != ""; name = wildcardAbove(name) {
		names = append(names, name)
	}
	routed, err := c.tenantsWithRoutes(ctx, names)
	if err != nil {
		return err
	}
	for _, name := range names {
		claim, _, err := c.get(ctx, name)
		if err != nil {
			return err
		}
		if has := cmp.Or(claim.Value.GetTenant(), routed[name]); has == tenant {
			return nil
		} else if has != "" {
			return taken(has, name)
		}
	}
	return nil
}

// tenantsWithRoutes returns a tenant for each of the domains that has a route. It lists the keys of all routes, since routers
// serve a route in any spelling. It ignores the values, since routers keep a route whose newest value is rejected.
func (c claims) tenantsWithRoutes(ctx context.Context, domains []string) (map[string]string, error) {
	keys, err := c.rows.routeKeys(ctx, routesv1fold.RouteAll())
	if err != nil {
		return nil, err
	}
	tenants := map[string]string{}
	for _, key := range keys {
		if host := runtime.CanonicalHost(key.Domain); slices.Contains(domains, host) {
			tenants[host] = cmp.Or(tenants[host], key.Tenant)
		}
	}
	return tenants, nil
}

// wildcardAbove returns *.example.com for www.example.com and for *.eu.example.com, and "" for a name of one label.
// It never returns *, which is the route for the names that no tenant has.
func wildcardAbove(name string) string {
	if _, parent, ok := strings.Cut(strings.TrimPrefix(name, "*."), "."); ok {
		return "*." + parent
	}
	return ""
}

func taken(tenant, domain string) error { return fmt.Errorf("%w: %q has %s", errTaken, tenant, domain) }
