//go:build ignore

package main

import (
	"iter"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/runtime/natskv"
)

func routeKey(m *Route) routesv1fold.RouteKey { return must(routesv1fold.RouteKeyOf(m)) }
func ruleKey(m *Rule) tunnelsv1fold.RuleKey   { return must(tunnelsv1fold.RuleKeyOf(m)) }

func fillBuckets() {
	js := must(jetstream.New(must(nats.Connect(*url)), jetstream.WithPublishAsyncMaxPending(4000)))
	must(natskv.Open(ctx, js, "edge", natskv.BucketConfig{}))
	must(natskv.Open(ctx, js, "policy", natskv.BucketConfig{}))
	for m := range allRoutes() {
		must(js.PublishAsync("$KV.edge."+routeKey(m).String(), must(proto.Marshal(m)), jetstream.WithStallWait(time.Minute)))
	}
	for m := range allRules() {
		must(js.PublishAsync("$KV.policy."+ruleKey(m).String(), must(proto.Marshal(m)), jetstream.WithStallWait(time.Minute)))
	}
	<-js.PublishAsyncComplete()
}

// foldSide is a node with default options, as fold.Open leaves it. A resident one uses a Peek method wherever there is one.
type foldSide struct {
	edge     *fold.DB[routesv1fold.EdgeTables]
	policy   *fold.DB[tunnelsv1fold.PolicyTables]
	resident bool
}

func openFold(dir string, resident bool) side {
	quiet := fold.Logger(slog.New(slog.DiscardHandler))
	edge, policy := []fold.Option{quiet}, []fold.Option{quiet}
	if resident {
		edge, policy = append(edge, fold.Resident(routesv1fold.RouteDesc)), append(policy, fold.Resident(tunnelsv1fold.RuleDesc))
	}
	nc := must(fold.Connect(ctx, *url))
	s := &foldSide{resident: resident}
	s.edge = must(fold.Open(ctx, nc, filepath.Join(dir, "edge"), routesv1fold.Edge, edge...))
	s.policy = must(fold.Open(ctx, nc, filepath.Join(dir, "policy"), tunnelsv1fold.Policy, policy...))
	check(s.edge.Sync(ctx))
	check(s.policy.Sync(ctx))
	return s
}

func (s *foldSide) reader() reader { return s }
func (s *foldSide) close()         { check(s.edge.Close()); check(s.policy.Close()) }

func (s *foldSide) get(tenant, domain string) (m *Route) {
	key := routesv1fold.RouteKey{Tenant: tenant, Domain: domain}
	if s.resident {
		m, _ = s.edge.Tables.Route.Peek(key)
		return m
	}
	m, _, err := s.edge.Tables.Route.Get(ctx, key)
	check(err)
	return m
}

func (s *foldSide) byCert(cert []byte) (m *Route) {
	if s.resident {
		m, _ = s.edge.Tables.Route.PeekByCert(cert)
		return m
	}
	row, _, err := s.edge.Tables.Route.GetByCert(ctx, cert)
	check(err)
	return row.Value
}

func (s *foldSide) byHost(host string) *Route {
	if s.resident {
		m, _ := s.edge.Tables.Route.PeekByHost(host)
		return m
	}
	return first(s.edge.Tables.Route.MatchByHost(ctx, host)).Value
}

func (s *foldSide) byURL(host, path string) *Rule {
	if s.resident {
		m, _ := s.policy.Tables.Rule.PeekByURL(host, path)
		return m
	}
	return first(s.policy.Tables.Rule.MatchByURL(ctx, host, path)).Value
}

//go:noinline
func first[R any](rows iter.Seq2[R, error]) (none R) {
	for row, err := range rows {
		return must(row, err)
	}
	return none
}

func (s *foldSide) list(dst []*Route, tenant string) []*Route {
	if s.resident {
		for _, m := range s.edge.Tables.Route.PeekAll(routesv1fold.RouteByTenant(tenant)) {
			dst = append(dst, m)
		}
		return dst
	}
	return appendRows(dst, s.edge.Tables.Route.List(ctx, routesv1fold.RouteByTenant(tenant)))
}

// appendRows is a function of its own, since its loop would move dst to the heap for a resident side too.
func appendRows(dst []*Route, rows routesv1fold.RouteRows) []*Route {
	for row, err := range rows {
		dst = append(dst, must(row, err).Value)
	}
	return dst
}

func (s *foldSide) byNode(dst []*Route, node string) []*Route {
	if s.resident {
		for _, m := range s.edge.Tables.Route.PeekAllByNode(node) {
			dst = append(dst, m)
		}
		return dst
	}
	return appendRows(dst, s.edge.Tables.Route.ListByNode(ctx, node))
}

func (s *foldSide) setRoute(m *Route, exists bool) {
	if exists {
		must(s.edge.Tables.Route.Put(ctx, m))
	} else {
		check(s.edge.Tables.Route.Delete(ctx, routeKey(m)))
	}
}

func (s *foldSide) setRule(m *Rule, exists bool) {
	if exists {
		must(s.policy.Tables.Rule.Put(ctx, m))
	} else {
		check(s.policy.Tables.Rule.Delete(ctx, ruleKey(m)))
	}
}
