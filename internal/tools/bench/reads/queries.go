//go:build ignore

package main

import (
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

type (
	Route = routesv1.Route
	Rule  = tunnelsv1.Rule
)

// query is a lookup with its answer: the domain of a route, the service of a rule, or the length of a list.
type query struct {
	a, b  string
	cert  []byte
	want  string
	count int
}

// queryOf returns a random query. A tenth of the hosts are unknown.
func queryOf(kind string, r *rand.Rand) query {
	unknown := func() string { return "www." + synthetic.Site(r, 1<<30+r.IntN(1<<20)) }
	asked := func(host string) string { return strings.Replace(host, "*", synthetic.Word(r, 3)+"0", 1) }
	if kind == "url" {
		h := r.IntN(rows.Hosts())
		rule := synthetic.Rule(h, r.IntN(synthetic.RulesOf(h)))
		q := query{a: asked(rule.Host), b: rule.Path, want: rule.Service}
		for range r.IntN(4) {
			q.b = strings.TrimSuffix(q.b, "/") + "/" + synthetic.Word(r, 1+r.IntN(3)) + "s"
		}
		if r.IntN(10) == 0 {
			q.a, q.want = unknown(), ""
		}
		return q
	}
	t := r.IntN(rows.Tenants())
	route := rows.Route(t, r.IntN(synthetic.RoutesOf(t)))
	switch {
	case kind == "get":
		return query{a: route.Tenant, b: route.Domain, want: route.Domain}
	case kind == "get-absent":
		return query{a: route.Tenant, b: unknown()}
	case kind == "cert":
		return query{cert: route.Cert, want: route.Domain}
	case kind == "cert-absent":
		return query{cert: binary.LittleEndian.AppendUint64(route.Cert[8:], r.Uint64())}
	case kind == "list":
		return query{a: route.Tenant, count: synthetic.RoutesOf(t)}
	case kind == "listby":
		return query{a: rows.Node(t, 0), count: rows.RoutesOn(t)}
	case r.IntN(10) == 0:
		return query{a: unknown()}
	}
	return query{a: asked(route.Domain), want: route.Domain}
}

func queriesOf(kind string, n int, r *rand.Rand) []query {
	queries := make([]query, n)
	for i := range queries {
		queries[i] = queryOf(kind, r)
	}
	return queries
}

// updater changes a side's rows during passes.
type updater struct {
	side side
	made int
}

// start makes up to 1,000 updates a second until stop is called, which returns their rate.
func (u *updater) start() (stop func() float64) {
	var stopped atomic.Bool
	rate, began := make(chan float64), time.Now()
	go func() {
		n := 0
		for ; !stopped.Load(); n++ {
			time.Sleep(time.Until(began.Add(time.Duration(n) * time.Millisecond)))
			update(u.side, u.made+n)
		}
		u.made += n
		rate <- float64(n) / time.Since(began).Seconds()
	}()
	return func() float64 {
		stopped.Store(true)
		return <-rate
	}
}

// update makes the n-th change of a stream. Half change the weight of a route or rewrite a rule that is being read.
// The others add or delete a row that no query asks for, so that the indexes change too.
func update(s side, n int) {
	r := rand.New(rand.NewPCG(7, uint64(n)))
	t, h, extra := r.IntN(rows.Tenants()), r.IntN(rows.Hosts()), int(rows)+n/8
	switch n % 8 {
	case 0, 4:
		route := rows.Route(t, r.IntN(synthetic.RoutesOf(t)))
		route.Weight = 1 + r.Uint32N(100)
		s.setRoute(route, true)
	case 1, 5:
		s.setRule(synthetic.Rule(h, 0), true)
	case 2:
		s.setRoute(rows.Route(extra+100, 0), true)
	case 3:
		s.setRule(synthetic.Rule(extra+100, 0), true)
	case 6:
		s.setRoute(rows.Route(extra, 0), false)
	case 7:
		s.setRule(synthetic.Rule(extra, 0), false)
	}
}
