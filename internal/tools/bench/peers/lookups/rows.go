//go:build ignore

package main

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
)

// The rows are synthetic, and a function of their numbers. A tenant has a site with 1 to 19 routes, and a host has 1 to 7 rules.

type (
	Route = routesv1.Route
	Rule  = tunnelsv1.Rule
)

var (
	syllables = strings.Fields("ac al an ar ba be bo ca co da de do el en fa fi ga go ha he in io ka ki la le li lo ma me mi mo na ne no or pa pe po ra re ri ro sa se si so ta te ti to ul um va ve vi wa xo ya ze")
	services  = strings.Fields("www api app cdn shop docs admin staging dev mail auth ws eu.api us.api status blog git img m")
	suffixes  = strings.Fields("com com com com net org io dev app de co.uk fr")
	prefixes  = strings.Fields("/ /api /api/v2 /static /admin /oauth2/callback /ws")
)

func source(kind, i int) *rand.Rand { return rand.New(rand.NewPCG(uint64(kind), uint64(i))) }

func word(r *rand.Rand, n int) (w string) {
	for range n {
		w += syllables[r.IntN(len(syllables))]
	}
	return w
}

func site(r *rand.Rand, i int) string {
	return word(r, 2+r.IntN(4)) + "-" + strconv.FormatInt(int64(i), 36) + "." + suffixes[r.IntN(len(suffixes))]
}

// groupSize returns a size between 1 and 2*mean-1. Those of two neighbours add up to 2*mean.
func groupSize(i, mean int) int {
	n := 1 + source(0, i/2).IntN(2*mean-1)
	if i%2 == 1 {
		return 2*mean - n
	}
	return n
}

func tenantOf(t int) string { return fmt.Sprintf("%s%05x", word(source(1, t), 3), t) }

// nodeStep spreads the routes of a tenant over the nodes, of which there are as many as tenants.
const nodeStep = 7919

// nodeOf returns the node of route j of tenant t.
func nodeOf(t, j int) string {
	if tenants := *rows / 10; t < tenants {
		t = (t + j*nodeStep) % tenants
	}
	return "edge-" + strconv.Itoa(t)
}

// routesOn counts the routes on nodeOf(t, 0).
func routesOn(t int) (n int) {
	tenants := *rows / 10
	for j := range 19 {
		owner := (t + tenants - j*nodeStep%tenants) % tenants
		if j < groupSize(owner, 10) {
			n++
		}
	}
	return n
}

// routeOf returns route j of tenant t, of about 170 bytes. The second route of a tenant is a wildcard.
func routeOf(t, j int) *Route {
	domain, r := site(source(2, t), t), source(3, t<<5|j)
	if j == 1 {
		domain = "*." + domain
	} else if j > 1 {
		domain = services[(t+j)%len(services)] + "." + domain
	}
	var cert []byte
	for range 4 {
		cert = binary.LittleEndian.AppendUint64(cert, r.Uint64())
	}
	return &Route{
		Tenant: tenantOf(t), Domain: domain, Enabled: true, Cert: cert, NodeId: nodeOf(t, j),
		Origin: fmt.Sprintf("https://%08x-%04x-%04x-%04x-%012x.tunnel.example:%d", r.Uint32(), r.IntN(1<<16), r.IntN(1<<16), r.IntN(1<<16), r.Uint64()>>16, 1024+r.IntN(60000)),
	}
}

// ruleOf returns rule j of host h. One host in eight is a wildcard.
func ruleOf(h, j int) *Rule {
	r := source(4, h)
	label := services[r.IntN(len(services))]
	if r.IntN(8) == 0 {
		label = "*"
	}
	host, path, own := label+"."+site(r, h), prefixes[j], source(5, h<<3|j)
	if j > 2 && own.IntN(2) == 0 {
		path = "/" + word(own, 3) + strconv.Itoa(j)
	}
	return &Rule{Host: host, Path: path, Service: fmt.Sprintf("%s-%012x", word(own, 3), own.Uint64()>>16)}
}

// allRows yields the routes and as many rules, each group of them at a random point.
func allRows[V any](mean int, of func(i, j int) V) iter.Seq[V] {
	return func(yield func(V) bool) {
		for _, i := range source(6, 0).Perm(*rows / mean) {
			for j := range groupSize(i, mean) {
				if !yield(of(i, j)) {
					return
				}
			}
		}
	}
}

func allRoutes() iter.Seq[*Route] { return allRows(10, routeOf) }
func allRules() iter.Seq[*Rule]   { return allRows(4, ruleOf) }

// query is a lookup with its answer: the domain of a route, the service of a rule, or the length of a list.
type query struct {
	a, b  string
	cert  []byte
	want  string
	count int
}

func pick(r *rand.Rand, n int) int {
	if *zipf { // s = 1.01
		return int(math.Pow(1+r.Float64()*(math.Pow(float64(n+1), -0.01)-1), -100)) * 7919 % n
	}
	return r.IntN(n)
}

// queryOf returns a random query. A tenth of the hosts are unknown.
func queryOf(kind string, r *rand.Rand) query {
	unknown := func() string { return "www." + site(r, 1<<30+r.IntN(1<<20)) }
	asked := func(host string) string { return strings.Replace(host, "*", word(r, 3)+"0", 1) }
	if kind == "url" {
		h := pick(r, *rows/4)
		rule := ruleOf(h, r.IntN(groupSize(h, 4)))
		q := query{a: asked(rule.Host), b: rule.Path, want: rule.Service}
		for range r.IntN(4) {
			q.b = strings.TrimSuffix(q.b, "/") + "/" + word(r, 1+r.IntN(3)) + "s"
		}
		if r.IntN(10) == 0 {
			q.a, q.want = unknown(), ""
		}
		return q
	}
	t := pick(r, *rows/10)
	route := routeOf(t, r.IntN(groupSize(t, 10)))
	switch {
	case kind == "get":
		return query{a: route.Tenant, b: route.Domain, want: route.Domain}
	case kind == "unique":
		return query{cert: route.Cert, want: route.Domain}
	case kind == "absent":
		return query{cert: binary.LittleEndian.AppendUint64(route.Cert[8:], r.Uint64())}
	case kind == "list":
		return query{a: route.Tenant, count: groupSize(t, 10)}
	case kind == "listby":
		return query{a: nodeOf(t, 0), count: routesOn(t)}
	case r.IntN(10) == 0:
		return query{a: unknown()}
	}
	return query{a: asked(route.Domain), want: route.Domain}
}

// update makes the n-th change of a stream. Half change the weight of a route or rewrite a rule that is being read. The others add or
// delete a row that no query asks for, so that the indexes change too.
func update(s side, n int, r *rand.Rand) {
	t, h, extra := r.IntN(*rows/10), r.IntN(*rows/4), *rows+n/8
	switch n % 8 {
	case 0, 4:
		route := routeOf(t, r.IntN(groupSize(t, 10)))
		route.Weight = 1 + r.Uint32N(100)
		s.setRoute(route, true)
	case 1, 5:
		s.setRule(ruleOf(h, 0), true)
	case 2:
		s.setRoute(routeOf(extra+100, 0), true)
	case 3:
		s.setRule(ruleOf(extra+100, 0), true)
	case 6:
		s.setRoute(routeOf(extra, 0), false)
	case 7:
		s.setRule(ruleOf(extra, 0), false)
	}
}
